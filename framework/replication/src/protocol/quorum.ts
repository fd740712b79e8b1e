import type { ReplicaId } from "@lockstep/core"

/**
 * Observes the rounds of read and write requests that a coordinating replica sends to a quorum for traced
 * calls. The observer cannot affect the rounds.
 */
export interface QuorumObserver {
  /**
   * Called when a quorum round starts. `traces` holds the W3C traceparent of each traced call in the round.
   * Returns a callback that the coordinator invokes once when the round ends, or undefined to ignore this
   * round.
   */
  begin(round: {
    readonly kind: "read" | "write" | "write-back"
    readonly needed: number
    readonly traces: ReadonlyArray<string>
  }): ((end: QuorumRoundResult) => void) | undefined
}

/**
 * The result of one round of requests to a read or write quorum, whether or not the quorum was reached.
 * `asked` includes the coordinating replica itself.
 */
export interface QuorumRoundResult {
  readonly isReached: boolean
  readonly asked: ReadonlyArray<ReplicaId>
  readonly answered: ReadonlyArray<ReplicaId>
  /** Replicas that were found stale and are being repaired. */
  readonly repaired: ReadonlyArray<ReplicaId>
}

/** Status fields of a replica in a mode with read and write quorums. */
export interface QuorumStatus {
  /**
   * Whether this replica has fetched all actors that a membership change assigned to it. The fetched state
   * includes every write that the actors' previous owners acknowledged.
   */
  readonly isFilled: boolean
  /** Number of stale actor copies that this replica's reads have found since it started. */
  readonly stale: number
  /** Number of actor copies that this replica has repaired since it started, by mechanism. */
  readonly repaired: Readonly<Record<"read" | "hint" | "anti-entropy", number>>
  /**
   * Number of hinted handoffs that this replica has yet to deliver. There is one for each pair of an actor
   * and an owning replica that missed a write to it.
   */
  readonly hints: number
  /**
   * Number of actors that this replica stores although it is not one of their owners (the replicas assigned
   * to store them). The replica either holds such an actor on behalf of an unreachable owner, or was an owner
   * before a membership change.
   */
  readonly foreign: number
  /**
   * Age, in milliseconds, of the oldest hinted handoff that this replica has yet to deliver. The next field,
   * `convergedMs`, is the time that the most recently repaired replica took to receive all the writes it had
   * missed.
   */
  readonly divergedMs: number
  readonly convergedMs: number
}
