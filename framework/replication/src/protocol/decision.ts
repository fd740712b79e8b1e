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

/**
 * A vote that differs from the decision, with the digests of the decided (`expected`) and the voted
 * (`actual`) outcomes.
 */
export interface Dissent {
  readonly replica: ReplicaId
  readonly seq: number
  readonly expected: Digest
  readonly actual: Digest
}
