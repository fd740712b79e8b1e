import type { ReplicaId } from "@lockstep/core"

/** Observes a coordinator's quorum rounds for traced calls, without affecting them. */
export interface QuorumObserver {
  /**
   * Called when a round starts. `traces` are the W3C traceparents of its calls. Returns a callback to invoke
   * once when the round ends, or undefined if the round is of no interest.
   */
  begin(round: {
    readonly kind: "read" | "write" | "write-back"
    readonly needed: number
    readonly traces: ReadonlyArray<string>
  }): ((end: QuorumRoundResult) => void) | undefined
}

/** The result of a quorum round that succeeded or gave up. `asked` includes the coordinator. */
export interface QuorumRoundResult {
  readonly isReached: boolean
  readonly asked: ReadonlyArray<ReplicaId>
  readonly answered: ReadonlyArray<ReplicaId>
  /** Replicas that were found stale and are being repaired. */
  readonly repaired: ReadonlyArray<ReplicaId>
}

/** Status fields of a replica in a mode with read and write quorums. */
export interface QuorumStatus {
  /** Whether the replica has all writes that the previous owners of its actors acknowledged. */
  readonly isFilled: boolean
  /** Number of stale actor copies that this replica's reads have found since it started. */
  readonly stale: number
  /** Number of actor copies that this replica has repaired since it started, by mechanism. */
  readonly repaired: Readonly<Record<"read" | "hint" | "anti-entropy", number>>
  /** Number of hints waiting for delivery: one per actor and owner that missed a write. */
  readonly hints: number
  /** Number of actors that this replica stores but does not own, as a stand-in or a former owner. */
  readonly foreign: number
  /**
   * Age of the oldest undelivered hint. `convergedMs` is how long the last owner that missed writes took to
   * receive them all.
   */
  readonly divergedMs: number
  readonly convergedMs: number
}
