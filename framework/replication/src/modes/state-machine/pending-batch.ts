import {
  decodeOutcomes,
  Diverged,
  NoQuorum,
  type Outcome,
  OutcomeUnknown,
  type Partition,
  type ReplicaId,
  type VoteStatement,
  unlessMalformed,
} from "@lockstep/core"
import { ClientBatch, type EncodedClientBatch } from "../../client/client-batch.ts"
import { APPEND_RETRY_MS } from "./append-pacer.ts"
import { BatchVoteCollector } from "./batch-vote-collector.ts"
import type { SubmittedCall } from "../../protocol/mode.ts"

/** Delay before resending an entry whose append failed with an unknown result. */
const APPEND_UNKNOWN_MS = 100
/** Least delay before requesting missing votes; doubles up to `VOTE_REQUEST_MS_MAX`. */
const VOTE_REQUEST_MS = 100
const VOTE_REQUEST_MS_MAX = 1000
/**
 * Delay before the client requests a batch's full results from a replica. Applies if a quorum has agreed on
 * the digest of the results, but no replica has sent the results themselves.
 */
const BYTES_REQUEST_MS = 20
/**
 * Number of times that the client requests missing votes before it treats a batch as late. For a late batch,
 * the client rereads the group's membership, in case it is waiting for replicas that have been removed.
 */
const LATE_AFTER_REQUESTS = 3
/**
 * Maximum time for which the client postpones requesting missing votes while a large vote is arriving in
 * parts. The missing votes may just be queued behind the large one.
 */
const PARTS_GRACE_MS = 1000

/** A batch that was sent to the log and is waiting for a quorum of votes. */
export class PendingBatch<Call extends SubmittedCall> extends ClientBatch<Call> {
  ballot: BatchVoteCollector
  /** Number of times the batch was sent to the log. */
  appends = 0
  ackedSeq: number | undefined
  /**
   * Whether the batch is still waiting for the log's acknowledgement, and so may need resending.
   * `restartVote()` sets this to true again.
   */
  unconfirmed = true
  appendAtMs = 0
  /** The time at which the client checks whether the log is up. The answer decides how soon it resends. */
  probeAtMs = 0
  requestAtMs = 0
  /**
   * The time at which the client stops postponing its requests for missing votes. Before this time, the
   * client postpones those requests while a large vote is arriving in parts.
   */
  #graceUntilMs: number | undefined
  /** The log's last error for an append of this batch. */
  #appendError: string | undefined
  requests = 0
  #requestMs = VOTE_REQUEST_MS
  #quorum: VoteQuorum
  /**
   * Whether f+1 replicas had already voted on the batch when a membership or quorum change made the client
   * discard the votes. If so, the batch is known to be in the log.
   */
  #wasOrdered = false

  constructor(batch: EncodedClientBatch<Call>, quorum: VoteQuorum) {
    super(batch)
    this.#quorum = quorum
    this.ballot = this.#newBallot()
  }

  #newBallot(): BatchVoteCollector {
    return new BatchVoteCollector({ ...this.#quorum, count: this.calls.length })
  }

  /**
   * Whether the batch is known to be in the log: the log acknowledged it, or at least one correct replica
   * executed it.
   */
  get isOrdered(): boolean {
    return this.ackedSeq !== undefined || this.#wasOrdered || this.ballot.ordered
  }

  /**
   * Whether a replica's vote refers to this batch, judging by the session id and the number of calls. If this
   * batch is a request to open a session, the session id is not compared, because the vote carries the id of
   * the new session.
   */
  isAnsweredBy(statement: VoteStatement): boolean {
    const isOurs = this.kind === "opening" || statement.session === this.session
    return isOurs && statement.count === this.calls.length
  }

  /** Starts the retry timers after the batch was sent to the log. */
  sent(
    nowMs: number,
    { retryMs, latencyMs }: { readonly retryMs: number; readonly latencyMs: number },
  ): void {
    this.appendAtMs = nowMs + retryMs
    this.probeAtMs = nowMs + APPEND_RETRY_MS / 2
    this.#requestMs = Math.min(Math.max(VOTE_REQUEST_MS, 3 * latencyMs), VOTE_REQUEST_MS_MAX)
    this.requestAtMs = Math.max(this.requestAtMs, nowMs + this.#requestMs)
    this.#graceUntilMs ??= nowMs + PARTS_GRACE_MS
  }

  /**
   * Schedules an early resend after an append with an unknown result. `detail` is the log's error, if any.
   */
  appendSoon(nowMs: number, detail?: string): void {
    this.#appendError = detail ?? this.#appendError
    this.appendAtMs = nowMs + APPEND_UNKNOWN_MS
  }

  get isLate(): boolean {
    return this.requests >= LATE_AFTER_REQUESTS
  }

  /**
   * Whether the client expects votes on the batch soon. True if the batch was sent only once, and the client
   * has requested missing votes fewer than `LATE_AFTER_REQUESTS` times.
   */
  get isPrompt(): boolean {
    return this.appends === 1 && !this.isLate
  }

  get isDecided(): boolean {
    return this.ballot.decided !== undefined
  }

  /**
   * Schedules an early request for the batch's full results. Used when a quorum agrees on the digest of the
   * results, but no replica has sent the results themselves.
   */
  requestBytesSoon(nowMs: number): void {
    this.requestAtMs = Math.min(this.requestAtMs, nowMs + BYTES_REQUEST_MS)
  }

  /**
   * Whether the client should request the missing votes now. The request is postponed while a large vote on
   * any batch is still arriving in parts. `partMs` is the arrival time of the latest such part, not counting
   * final parts.
   */
  shouldRequest({ nowMs, heardMs }: ClientTickTimestamps, partMs: number): boolean {
    const mayCome = nowMs < partMs + VOTE_REQUEST_MS && nowMs < (this.#graceUntilMs ?? 0)
    return heardMs >= this.requestAtMs && !mayCome
  }

  requestSent(nowMs: number): void {
    this.requestAtMs = nowMs + Math.min(this.#requestMs * 2 ** this.requests++, VOTE_REQUEST_MS_MAX)
  }

  /**
   * Decodes the outcomes that the votes agreed on. Returns undefined if they are malformed. That can happen
   * only if a replica sends corrupt data under the `"crash"` fault model, in which one vote decides.
   */
  outcomesIn(bytes: Buffer): ReadonlyArray<Outcome> | undefined {
    return this.kind === "opening"
      ? []
      : unlessMalformed(() => decodeOutcomes(bytes, this.calls.length, this.calls))
  }

  /**
   * Switches to a new quorum size and set of voters. If the batch is still undecided, discards the votes
   * received so far and schedules a new vote request to all voters.
   */
  adopt(quorum: VoteQuorum, nowMs: number): void {
    this.#wasOrdered ||= this.ballot.ordered
    if (this.#wasOrdered) this.unconfirmed = false
    this.#quorum = quorum
    if (this.isDecided) return // replicas may already consider it settled
    this.ballot = this.#newBallot()
    this.requests = 0
    this.requestAtMs = nowMs
  }

  /**
   * Starts collecting votes on the batch afresh. Discards the votes received so far, because faulty replicas
   * may have been repaired since they voted.
   *
   * Also marks the batch to be appended again, even if it is already in the log. This helps if the replicas
   * have discarded the batch's cached result. Every replica then replies to the duplicate entry that the
   * result has expired. These replies name the same log position, so they form a quorum.
   */
  restartVote(): void {
    this.unconfirmed = true
    this.ballot = this.#newBallot()
  }

  /**
   * Returns the error for a command that could not be sent, because too few replicas confirmed this request
   * to open a session.
   */
  sessionError(): NoQuorum {
    return new NoQuorum({
      needed: this.#quorum.needed,
      testimonies: this.ballot.testimonies(0),
      missing: this.ballot.missing,
      command: undefined,
      seq: undefined,
      detail:
        "The command was not sent: the client must first open a session, and too few replicas confirmed the new session.",
    })
  }

  /**
   * Returns the error for the command at `index` in a batch for which no quorum of replicas agreed on a
   * result.
   */
  error(
    reason: "diverged" | "too-late",
    index: number,
    partition: Partition,
  ): Diverged | NoQuorum | OutcomeUnknown {
    const testimonies = this.ballot.testimonies(index)
    const undecided = {
      needed: this.#quorum.needed,
      testimonies,
      missing: this.ballot.missing,
      command: { partition, session: this.session, number: this.number + index },
    }
    const seq = this.ackedSeq ?? testimonies[0]?.seq ?? 0
    if (reason === "diverged")
      return new Diverged({
        ...undecided,
        detail: `The replicas returned different results for the command at log position ${seq}.`,
      })
    const doubt = this.#appendError === undefined ? "" : ` (last error: ${this.#appendError})`
    return this.isOrdered
      ? new NoQuorum({
          ...undecided,
          seq,
          detail: `Too few replicas returned the same result for the command at log position ${seq}.`,
        })
      : new OutcomeUnknown({ ...undecided, detail: `The log did not confirm the command in time${doubt}.` })
  }
}

export interface ClientTickTimestamps {
  readonly nowMs: number
  /**
   * The client has received every message that the NATS server had for it up to this time. If a vote was due
   * before this time and has not arrived, the vote is not merely in transit, so the client requests it again.
   */
  readonly heardMs: number
}

export interface VoteQuorum {
  readonly needed: number
  readonly replicas: ReadonlyArray<ReplicaId>
}
