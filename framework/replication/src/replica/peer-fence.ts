import type { ReplicaId } from "@lockstep/core"
import type { ReplicaOutput } from "../protocol/mode.ts"

/** Replicas put this before a text of their heartbeats. Those of Lockstep 0.2.0 and earlier do not. */
export const HEARTBEAT_MARK = "+"

/**
 * Keeps a replica from hearing the peers that run Lockstep 0.2.0 or earlier, so that they count as down. They would
 * misread its records, and cannot be taught to refuse them.
 */
export class PeerFence {
  readonly #outdated = new Set<ReplicaId>()
  readonly #emit: (output: ReplicaOutput) => void

  constructor(emit: (output: ReplicaOutput) => void) {
    this.#emit = emit
  }

  /** Records whether a peer's latest message has the marks of a later version. Reports a peer that lacks them once. */
  observe(peer: ReplicaId, message: { readonly isMarked: boolean }): void {
    if (message.isMarked) this.#outdated.delete(peer)
    else if (!this.#outdated.has(peer)) {
      this.#outdated.add(peer)
      this.#emit({ _tag: "Report", event: { event: "outdated-replica", peer, detail: ADVICE } })
    }
  }

  excludes(peer: ReplicaId): boolean {
    return this.#outdated.has(peer)
  }
}

const ADVICE =
  "it runs Lockstep 0.2.0 or earlier, and counts as down. Stop it, and start it with this version"
