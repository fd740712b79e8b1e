import type { Digest, ReplicaId, VoteSpans } from "@lockstep/core"

/** The votes on a batch at the moment it was decided. */
export interface Decision {
  /** Arrival time of the first vote, on the shell's clock. */
  readonly firstVoteMs: number
  /** Replicas that voted for the decided result. */
  readonly match: ReadonlyArray<ReplicaId>
  readonly dissent: ReadonlyArray<ReplicaId>
  readonly missing: ReadonlyArray<ReplicaId>
  /** Each voter's span ids for the traced commands. Unverified, and used only for tracing. */
  readonly spans: ReadonlyMap<ReplicaId, VoteSpans>
}

/** A vote that arrived after its batch was decided. */
export interface LateVote {
  readonly replica: ReplicaId
  /** The batch's log position, according to the decision. */
  readonly seq: number
  readonly isMatch: boolean
  /** The voter's span ids for the traced commands. Unverified, and used only for tracing. */
  readonly spans: VoteSpans | undefined
}

/** A replica's vote that differs from the decided result. */
export interface Dissent {
  /** The replica that dissented. */
  readonly replica: ReplicaId
  /** The log position of the batch. */
  readonly seq: number
  /** Digest of the decided outcomes. */
  readonly expected: Digest
  /** Digest of the outcomes that the replica voted for. */
  readonly actual: Digest
}
