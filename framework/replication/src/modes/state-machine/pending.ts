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

/** An entry that the log has not confirmed is sent again after this long. */
export const APPEND_AGAIN_MS = 1000
/** The same, where the log said that it does not know. */
const APPEND_UNKNOWN_MS = 100
/** Votes that are missing are asked for after this long, then half as often each time. */
const ASK_MS = 100
const ASK_MS_MAX = 1000
/** Bytes of outcomes that nobody sent are asked for after this long. */
const ASK_BYTES_MS = 20
/** A batch that was asked about so often may wait for replicas that vote no longer. */
const LATE_ASKS = 3
/** While the parts of an answer come, what is missing may be behind them: for so long at most. */
const PATIENCE_MS = 1000

/** A batch that was sent, until it is decided. */
export class Pending<Call> extends Batch<Call> {
  ballot: Ballot
  /** How often it was sent to the log. */
  appends = 0
  ackedSeq: number | undefined
  /** The log is asked to take it (again): it has not said so since, and no correct replica has. */
  unconfirmed = true
  appendAtMs = 0
  askAtMs = 0
  /** From then on it is asked about whatever else comes. */
  #patientUntilMs: number | undefined
  /** What the log said last instead of taking it. */
  #doubt: string | undefined
  asks = 0
  #quorum: Quorum
  /** f+1 voters of an earlier epoch said what they answered: so the log holds it. */
  #wasOrdered = false

  constructor(batch: Sealed<Call>, quorum: Quorum) {
    super(batch)
    this.#quorum = quorum
    this.ballot = this.#newBallot()
  }

  #newBallot(): Ballot {
    return new Ballot({ ...this.#quorum, count: this.calls.length })
  }

  /** The log holds it: the log said so, or at least one correct replica has executed it. */
  get isOrdered(): boolean {
    return this.ackedSeq !== undefined || this.#wasOrdered || this.ballot.ordered
  }

  /** The opening of a session is answered with the session's id; everything else with the session that asked. */
  isAnsweredBy(statement: Statement): boolean {
    const isOurs = this.kind === "opening" || statement.session === this.session
    return isOurs && statement.count === this.calls.length
  }

  /** It was handed to the log. */
  sent(nowMs: number): void {
    this.appendAtMs = nowMs + APPEND_AGAIN_MS
    this.askAtMs = Math.max(this.askAtMs, nowMs + ASK_MS)
    this.#patientUntilMs ??= nowMs + PATIENCE_MS
  }

  /** The log does not know whether it took it, and may say why. */
  appendSoon(nowMs: number, detail?: string): void {
    this.#doubt = detail ?? this.#doubt
    this.appendAtMs = nowMs + APPEND_UNKNOWN_MS
  }

  get isLate(): boolean {
    return this.asks >= LATE_ASKS
  }

  /** It was sent once, not long ago: its answer is to come soon. */
  get isPrompt(): boolean {
    return this.appends === 1 && !this.isLate
  }

  get isDecided(): boolean {
    return this.ballot.decided !== undefined
  }

  /** It is decided, and nobody has sent the outcomes' bytes. */
  lacksBytes(nowMs: number): void {
    this.askAtMs = Math.min(this.askAtMs, nowMs + ASK_BYTES_MS)
  }

  /** Whether it is time to ask replicas about it. `partMs`: when a part of an answer, to whatever, came last that others are to follow. */
  isToAsk({ nowMs, heardMs }: Times, partMs: number): boolean {
    const mayCome = nowMs < partMs + ASK_MS && nowMs < (this.#patientUntilMs ?? 0)
    return heardMs >= this.askAtMs && !mayCome
  }

  asked(nowMs: number): void {
    this.askAtMs = nowMs + Math.min(ASK_MS * 2 ** this.asks++, ASK_MS_MAX)
  }

  /** What was decided; undefined where it is none: then a replica that should only crash did something else. */
  outcomesIn(bytes: Buffer): ReadonlyArray<Outcome> | undefined {
    try {
      return this.kind === "opening" ? [] : decodeOutcomes(bytes, this.calls.length)
    } catch (cause) {
      if (cause instanceof Malformed) return undefined
      throw cause
    }
  }

  /** Others vote from here on: all of them are asked, and what was said before counts no longer. */
  adopt(quorum: Quorum, nowMs: number): void {
    this.#wasOrdered ||= this.ballot.ordered
    if (this.#wasOrdered) this.unconfirmed = false
    this.#quorum = quorum
    if (this.isDecided) return // replicas may have been told that it is settled
    this.ballot = this.#newBallot()
    this.asks = 0
    this.askAtMs = nowMs
  }

  /**
   * Replicas that were wrong may have been mended since: all are asked anew. And the batch is sent to the log again, although
   * the log may hold it: replicas that no longer keep the answer say so at that entry, all alike.
   */
  voteAgain(): void {
    this.unconfirmed = true
    this.ballot = this.#newBallot()
  }

  /** What to tell the caller of a command that waited for this opening of a session, which too few replicas confirmed. */
  unopened(): NoQuorum {
    return new NoQuorum({
      needed: this.#quorum.needed,
      testimonies: this.ballot.testimonies(0),
      missing: this.ballot.missing,
      command: undefined,
      seq: undefined,
      detail: "Too few replicas confirmed a session in which the command could be sent.",
    })
  }

  /** What to tell the caller of one of the commands when there is no decision. */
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
      return new Diverged({ ...undecided, detail: `The replicas disagree on the command at ${seq}.` })
    const doubt = this.#doubt === undefined ? "" : ` (it said: ${this.#doubt})`
    return this.isOrdered
      ? new NoQuorum({ ...undecided, seq, detail: `Too few equal answers came to the command at ${seq}.` })
      : new OutcomeUnknown({ ...undecided, detail: `The log did not confirm the command in time${doubt}.` })
  }
}

export interface Times {
  readonly nowMs: number
  /** What the server had for this client by then is here: whatever was to come by then, and is not, has to be asked for. */
  readonly heardMs: number
}

export interface Quorum {
  readonly needed: number
  readonly replicas: ReadonlyArray<ReplicaId>
}
