import {
  decodeOutcomes,
  Diverged,
  Malformed,
  NoQuorum,
  type Outcome,
  OutcomeUnknown,
  type Partition,
  type ReplicaId,
  type Statement,
} from "@lockstep/core"
import { Batch, type Sealed } from "../../client/batch.ts"
import { Ballot } from "./ballot.ts"

/** Delay before resending an entry that the log has not acknowledged. */
export const APPEND_AGAIN_MS = 1000
/** Delay before resending an entry whose append failed with an unknown result. */
const APPEND_UNKNOWN_MS = 100
/** Initial delay before requesting missing votes; doubles up to `VOTE_REQUEST_MS_MAX`. */
const ASK_MS = 100
const ASK_MS_MAX = 1000
/** Delay before requesting the outcome bytes of a decided batch, if no replica has sent them. */
const ASK_BYTES_MS = 20
/**
 * After this many rounds of requests a batch is late: it may be waiting for replicas that have left the
 * roster.
 */
const LATE_ASKS = 3
/**
 * While a multi-part vote is arriving, missing votes may be queued behind it. Requests are deferred for at
 * most this long.
 */
const PATIENCE_MS = 1000

/** A batch that was sent to the log and is waiting for a quorum of votes. */
export class Pending<Call> extends Batch<Call> {
  ballot: Ballot
  /** Number of times the batch was sent to the log. */
  appends = 0
  ackedSeq: number | undefined
  /**
   * The batch may need resending: the log has not acknowledged it since it was first sent or the vote was
   * restarted.
   */
  unconfirmed = true
  appendAtMs = 0
  askAtMs = 0
  /** After this time, missing votes are requested even while a multi-part vote is arriving. */
  #patientUntilMs: number | undefined
  /** The log's last error for an append of this batch. */
  #doubt: string | undefined
  asks = 0
  #quorum: Quorum
  /** f+1 voters of an earlier epoch voted on the batch, which proves that it is in the log. */
  #wasOrdered = false

  constructor(batch: Sealed<Call>, quorum: Quorum) {
    super(batch)
    this.#quorum = quorum
    this.ballot = this.#newBallot()
  }

  #newBallot(): Ballot {
    return new Ballot({ ...this.#quorum, count: this.calls.length })
  }

  /**
   * Whether the batch is known to be in the log: the log acknowledged it, or at least one correct replica
   * executed it.
   */
  get isOrdered(): boolean {
    return this.ackedSeq !== undefined || this.#wasOrdered || this.ballot.ordered
  }

  /**
   * Whether a statement matches this batch. The session is not compared for an opening, whose votes carry the
   * new session's id.
   */
  isAnsweredBy(statement: Statement): boolean {
    const isOurs = this.kind === "opening" || statement.session === this.session
    return isOurs && statement.count === this.calls.length
  }

  /** Starts the retry timers after the batch was sent to the log. */
  sent(nowMs: number): void {
    this.appendAtMs = nowMs + APPEND_AGAIN_MS
    this.askAtMs = Math.max(this.askAtMs, nowMs + ASK_MS)
    this.#patientUntilMs ??= nowMs + PATIENCE_MS
  }

  /**
   * Schedules an early resend after an append with an unknown result. `detail` is the log's error, if any.
   */
  appendSoon(nowMs: number, detail?: string): void {
    this.#doubt = detail ?? this.#doubt
    this.appendAtMs = nowMs + APPEND_UNKNOWN_MS
  }

  get isLate(): boolean {
    return this.asks >= LATE_ASKS
  }

  /** Whether the batch was sent once, recently, so that its votes are expected soon. */
  get isPrompt(): boolean {
    return this.appends === 1 && !this.isLate
  }

  get isDecided(): boolean {
    return this.ballot.decided !== undefined
  }

  /** Schedules an early request for a batch that is decided but whose outcome bytes are missing. */
  lacksBytes(nowMs: number): void {
    this.askAtMs = Math.min(this.askAtMs, nowMs + ASK_BYTES_MS)
  }

  /**
   * Whether to request missing votes now. `partMs` is when a non-final part of any multi-part vote last
   * arrived.
   */
  isToAsk({ nowMs, heardMs }: Times, partMs: number): boolean {
    const mayCome = nowMs < partMs + ASK_MS && nowMs < (this.#patientUntilMs ?? 0)
    return heardMs >= this.askAtMs && !mayCome
  }

  asked(nowMs: number): void {
    this.askAtMs = nowMs + Math.min(ASK_MS * 2 ** this.asks++, ASK_MS_MAX)
  }

  /**
   * Decodes the decided outcomes. Returns undefined if they are malformed, which means that a replica did
   * worse than crash under the `"crash"` fault model.
   */
  outcomesIn(bytes: Buffer): ReadonlyArray<Outcome> | undefined {
    try {
      return this.kind === "opening" ? [] : decodeOutcomes(bytes, this.calls.length)
    } catch (cause) {
      if (cause instanceof Malformed) return undefined
      throw cause
    }
  }

  /**
   * Switches to a new quorum. Unless the batch is decided, discards its votes and schedules a request to all
   * voters.
   */
  adopt(quorum: Quorum, nowMs: number): void {
    this.#wasOrdered ||= this.ballot.ordered
    if (this.#wasOrdered) this.unconfirmed = false
    this.#quorum = quorum
    if (this.isDecided) return // replicas may already consider it settled
    this.ballot = this.#newBallot()
    this.asks = 0
    this.askAtMs = nowMs
  }

  /**
   * Discards the votes, because faulty replicas may have been repaired since. Also marks the batch for
   * resending, even if it is in the log: replicas that have discarded its result then all report that at the
   * same entry.
   */
  voteAgain(): void {
    this.unconfirmed = true
    this.ballot = this.#newBallot()
  }

  /**
   * Returns the error for a command that waited for this session opening, which too few replicas confirmed.
   */
  unopened(): NoQuorum {
    return new NoQuorum({
      needed: this.#quorum.needed,
      testimonies: this.ballot.testimonies(0),
      missing: this.ballot.missing,
      command: undefined,
      seq: undefined,
      detail: "Could not open a session for the command: too few replicas confirmed it.",
    })
  }

  /** Returns the error for the command at `index` when the batch has no decision. */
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
    const doubt = this.#doubt === undefined ? "" : ` (last error: ${this.#doubt})`
    return this.isOrdered
      ? new NoQuorum({
          ...undecided,
          seq,
          detail: `Too few matching votes arrived for the command at log position ${seq}.`,
        })
      : new OutcomeUnknown({ ...undecided, detail: `The log did not confirm the command in time${doubt}.` })
  }
}

export interface Times {
  readonly nowMs: number
  /**
   * All messages that the server had for this client by this time have arrived. A vote that was due by then
   * must be requested.
   */
  readonly heardMs: number
}

export interface Quorum {
  readonly needed: number
  readonly replicas: ReadonlyArray<ReplicaId>
}
