import type { ReplicaId } from "@lockstep/core"
import type { ClientCounts } from "../protocol/mode.ts"

/**
 * Client statistics: counts the replies received from each replica, in replication modes that do not vote.
 * These modes accept a single reply per batch, so no replica is ever counted as disagreeing.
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
