import {
  type StoredBatchResult,
  type VoteRequest,
  type ClientId,
  type Digest,
  digest,
  encodeVoteStatement,
  encodeVote,
  rosterRejectionReason,
  type Roster,
  type VoteTraceSpanIds,
} from "@lockstep/core"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { Probation, ReplicaRole } from "../../protocol/status.ts"

/**
 * Selects whether a vote carries large outcomes in full or only their digest. `"bytes"`: in full. `"vote"`:
 * only the digest. `"designated"`: in full only if it is this replica's turn; the voters take turns by log
 * position.
 */
export type VoteOutcomeInclusion = "designated" | VoteRequest["wants"]

/**
 * Every replica sends outcomes up to this size with its vote. For larger ones, one replica sends the bytes
 * and the rest a digest.
 */
export const INLINE_OUTCOME_BYTES_MAX = 64 * 1024

/**
 * Tracks whether this replica may vote, and in which epoch, and encodes its votes. The roster comes only from
 * the log, so all replicas have the same roster at the same position.
 */
export class Voter {
  readonly #options: ReplicaOptions
  /** Number of equal votes that a decision needs. */
  readonly quorum: number
  #roster: Roster
  #held: Roster | undefined
  #probation: Probation | undefined
  /** Cached digests of large outcomes. */
  readonly #digests = new WeakMap<StoredBatchResult, Digest>()

  constructor(options: ReplicaOptions, quorum: number) {
    this.#options = options
    this.quorum = quorum
    this.#roster = options.roster
    this.#probation = options.probation
  }

  /** The probation state; undefined if this replica has never been found faulty. */
  get probation(): Probation | undefined {
    return this.#probation
  }

  /** Records that f+1 other replicas attest this replica's state. Returns true if that ends its probation. */
  confirm(): boolean {
    if (this.#probation !== "open") return false
    this.#probation = "passed"
    return true
  }

  /** Whether this replica may vote and attest: it is a voter, and not on probation. */
  get mayVote(): boolean {
    return this.isVoter && this.#probation !== "open"
  }

  /** The roster at the last executed position. */
  get roster(): Roster {
    return this.#roster
  }

  /** Records the roster of the checkpoint, or checkpoint shard, on this replica's disk. */
  held(roster: Roster): void {
    this.#held = roster
  }

  /**
   * The roster with the highest epoch that this replica knows. It may come from a checkpoint on disk that the
   * replica could not restore.
   */
  get latest(): Roster {
    return this.#held !== undefined && this.#held.epoch > this.#roster.epoch ? this.#held : this.#roster
  }

  get isVoter(): boolean {
    return this.#roster.voters.includes(this.#options.replica)
  }

  get role(): ReplicaRole {
    if (this.isVoter) return "voter"
    return this.#roster.standbys.includes(this.#options.replica) ? "standby" : "unlisted"
  }

  /** Applies a roster entry of the log. Returns false if the entry is rejected. */
  follow(next: Roster, source: string): boolean {
    if (rosterRejectionReason(next, { source, current: this.#roster, quorum: this.quorum }) !== undefined)
      return false
    this.#roster = next
    return true
  }

  /** Sets the roster from the checkpoint that the replica starts from. */
  restore(roster: Roster): void {
    this.#roster = roster
  }

  /**
   * Encodes this replica's vote on a result as one or more messages; none if it may not vote. The vote names
   * the current epoch, not the one in which the batch was executed, so a client can request all votes again
   * after a roster change.
   */
  vote(
    client: ClientId,
    answer: StoredBatchResult,
    send: VoteOutcomeInclusion,
    spans: VoteTraceSpanIds | undefined,
  ): ReadonlyArray<Buffer> {
    if (!this.mayVote) return []
    const { group, partition, replica } = this.#options
    const { epoch, voters } = this.#roster
    const { seq, chain, session, number, count, outcomes } = answer
    const isLong = outcomes.length > INLINE_OUTCOME_BYTES_MAX
    // Fields are listed by hand: an object spread cost 10% of the time for a one-command entry.
    const statement = encodeVoteStatement({
      group,
      epoch,
      partition,
      client,
      seq,
      chain,
      session,
      number,
      count,
      outcomes: isLong ? this.#digestOf(answer) : digest(outcomes),
    })
    const isDesignated = send === "designated" && voters[seq % voters.length] === replica
    const sendsBytes = send === "bytes" || !isLong || isDesignated
    return encodeVote(replica, statement, sendsBytes ? outcomes : undefined, spans)
  }

  /**
   * Returns the digest of large outcomes. Cached, because a client may request the vote any number of times.
   */
  #digestOf(answer: StoredBatchResult): Digest {
    const known = this.#digests.get(answer) ?? digest(answer.outcomes)
    this.#digests.set(answer, known)
    return known
  }
}
