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
import type { LogConnectedInput } from "../../protocol/log.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { ProbationState, ReplicaRole } from "../../protocol/status.ts"

/**
 * Selects whether a vote carries its outcomes or only their digest. `"bytes"`: the outcomes. `"vote"`: the outcomes
 * unless they are long. `"designated"`: the outcomes if it is this replica's turn.
 */
export type VotePayloadMode = "designated" | VoteRequest["wants"]

/** Every voter sends outcomes up to this size, so that a client can tell which call of a dissent differs. */
const SHORT_OUTCOME_BYTES_MAX = 8 * 1024
/** Only one voter sends outcomes beyond this size. If that one fails, the client asks another. */
const LONG_OUTCOME_BYTES = 64 * 1024

/**
 * Encodes this replica's votes (the batch results that it sends to clients), and tracks whether the replica
 * may vote. Also tracks the roster, which lists the group's voters. The roster changes only through log
 * entries, so all replicas have the same roster at the same log position.
 */
export class Voter {
  readonly #options: ReplicaOptions
  /** Number of equal votes that a decision needs. */
  readonly quorum: number
  #roster: Roster
  readonly #held: Array<{ readonly roster: Roster; readonly seq: number }> = []
  #probation: ProbationState | undefined
  /** Cached digests of large outcomes. */
  readonly #digests = new WeakMap<StoredBatchResult, Digest>()

  constructor(options: ReplicaOptions, quorum: number) {
    this.#options = options
    this.quorum = quorum
    this.#roster = options.roster
    this.#probation = options.probation
  }

  /**
   * Whether this replica, after being found faulty, is still barred from voting (`"open"`) or may vote again
   * (`"passed"`). Undefined if the replica has never been found faulty.
   */
  get probation(): ProbationState | undefined {
    return this.#probation
  }

  /** Ends the period after a fault during which the replica may not vote. Returns false if it is not in one. */
  endProbation(): boolean {
    if (this.#probation !== "open") return false
    this.#probation = "passed"
    return true
  }

  /**
   * Whether this replica may vote on results and report checkpoint digests. True if the replica is listed as
   * a voter and is not on probation.
   */
  get mayVote(): boolean {
    return this.isVoter && this.#probation !== "open"
  }

  /** The roster at the last executed position. */
  get roster(): Roster {
    return this.#roster
  }

  /**
   * Records the roster found in the header of a checkpoint on this replica's disk. The replica may store
   * only a shard of that checkpoint.
   */
  held(roster: Roster, seq: number): void {
    this.#held.push({ roster, seq })
  }

  /**
   * The roster with the highest epoch that this replica knows. It may come from a checkpoint on disk that the
   * replica could not restore.
   */
  get latest(): Roster {
    return this.#held.reduce(
      (latest, { roster }) => (roster.epoch > latest.epoch ? roster : latest),
      this.#roster,
    )
  }

  /**
   * Returns the earliest known roster from which a reader can follow the changes up to the log's current roster, if the
   * log begins at `firstSeq`. That is the roster which the metadata names for that position, the roster of a checkpoint
   * that the log continues, or else the one that the current roster has replaced.
   */
  predecessorIn(log: LogConnectedInput, firstSeq: number): Roster | undefined {
    const { roster: next, rosterSince, earlierRosters = [] } = log
    if (next === undefined || rosterSince === undefined) return undefined
    // A roster may have ended before the log's start if the metadata lacks its successor.
    const unbroken = earlierRosters.filter(
      ({ roster }, i) => roster.epoch + earlierRosters.length - i === next.epoch,
    )
    const first = rosterSince < firstSeq ? undefined : unbroken.findLast(({ since = 0 }) => since < firstSeq)
    const named = first === undefined ? [] : [{ roster: first.roster, seq: firstSeq }]
    return [...this.#held, ...named, { roster: this.#roster, seq: -Infinity }]
      .toSorted((a, b) => a.roster.epoch - b.roster.epoch)
      .find(
        ({ roster: { epoch }, seq }) =>
          epoch + 1 === next.epoch || (epoch < next.epoch && seq + 1 >= firstSeq),
      )?.roster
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
   * Encodes this replica's vote on a batch result as one or more messages. Returns no messages if the replica
   * may not vote.
   *
   * The vote names the current membership epoch, even if the batch was executed in an earlier epoch. A client
   * can therefore collect a fresh quorum of votes after a membership change.
   */
  vote(
    client: ClientId,
    answer: StoredBatchResult,
    send: VotePayloadMode,
    spans: VoteTraceSpanIds | undefined,
  ): ReadonlyArray<Buffer> {
    if (!this.mayVote) return []
    const { group, partition, replica } = this.#options
    const { epoch } = this.#roster
    const { seq, chain, session, number, count, outcomes } = answer
    const isLong = outcomes.length > LONG_OUTCOME_BYTES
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
    const sendsBytes = send === "designated" ? this.#isDesignated(answer) : send === "bytes" || !isLong
    return encodeVote(replica, statement, sendsBytes ? outcomes : undefined, spans)
  }

  /** The voters take turns by log position. Unless the outcomes are long, every quorum includes a sender. */
  #isDesignated({ seq, outcomes: { length } }: StoredBatchResult): boolean {
    if (length <= SHORT_OUTCOME_BYTES_MAX) return true
    const { voters } = this.#roster
    const senders = length > LONG_OUTCOME_BYTES ? 1 : voters.length - this.quorum + 1
    const turn =
      (voters.indexOf(this.#options.replica) + voters.length - (seq % voters.length)) % voters.length
    return turn < senders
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
