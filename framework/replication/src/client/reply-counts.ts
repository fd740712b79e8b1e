import type { ReplicaId } from "@lockstep/core"
import type { ClientCounts } from "../protocol/mode.ts"

/**
 * Counts the replies of each replica, for modes without voting. A single reply decides a batch, so there are
 * no dissents.
 */
export class ReplyCounts {
  readonly #byReplica = new Map<ReplicaId, number>()
  #all = 0

  add(replica: ReplicaId): void {
    this.#all++
    this.#byReplica.set(replica, (this.#byReplica.get(replica) ?? 0) + 1)
  }

  get counts(): Pick<ClientCounts, "matched" | "matches" | "dissents"> {
    return { matched: this.#all, matches: this.#byReplica, dissents: NO_DISSENTS }
  }
}

const NO_DISSENTS: ReadonlyMap<ReplicaId, number> = new Map()
