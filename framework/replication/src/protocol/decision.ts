import type { Digest, ReplicaId, VoteTraceSpanIds } from "@lockstep/core"

/** How the replicas had voted on a batch at the moment when a quorum agreed on its result. */
export interface Decision {
  /** Arrival time of the first vote, in milliseconds on the client's monotonic clock. */
  readonly firstVoteMs: number
  /** Replicas that voted for the decided result. */
  readonly match: ReadonlyArray<ReplicaId>
  readonly dissent: ReadonlyArray<ReplicaId>
  readonly missing: ReadonlyArray<ReplicaId>
  /**
   * For each voter, the ids of the tracing spans in which it executed the traced commands. The ids are not
   * verified, and are used only for tracing.
   */
  readonly spans: ReadonlyMap<ReplicaId, VoteTraceSpanIds>
}

/** A vote that arrived after its batch was decided. */
export interface LateVote {
  readonly replica: ReplicaId
  /** The batch's log position, as reported by the quorum that decided the batch. */
  readonly seq: number
  readonly isMatch: boolean
  /**
   * Ids of the tracing spans in which the voter executed the traced commands. The ids are not verified, and
   * are used only for tracing.
   */
  readonly spans: VoteTraceSpanIds | undefined
}

/** A replica's vote that differs from the decided result. */
export interface Dissent {
  /** The replica whose result differed from the quorum's. */
  readonly replica: ReplicaId
  /** The log position of the batch. */
  readonly seq: number
  /** Digest of the decided outcomes. */
  readonly expected: Digest
  /** Digest of the outcomes that the replica voted for. */
  readonly actual: Digest
}
