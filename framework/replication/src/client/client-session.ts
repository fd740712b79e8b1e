import {
  clientClosedError,
  exceededLimitOf,
  FifoMap,
  type LockstepError,
  Overloaded,
  rateLimitError,
  SessionExpired,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import type { ClientBatch, EncodedClientBatch } from "./client-batch.ts"
import type { ClientCounts, ClientOptions, ClientOutput, Reads, SubmittedCall } from "../protocol/mode.ts"
import type { BatchDraft, SendQueue, CallRouteFunction } from "./send-queue.ts"
import { ConcurrencyLimit, type ReplyOrder } from "./concurrency-limit.ts"
import { SendQueues } from "./send-queues.ts"
import { ThrottleBackoff } from "./throttle-backoff.ts"
import { UnknownOutcomeBatches } from "./undecided-batches.ts"
import { withoutPostponedOutcomes, isSessionExpired, SendWindow } from "./send-window.ts"

/**
 * A batch that the client has sent. The replication mode adds two flags: whether a reply is expected soon,
 * and whether the client already has the batch's outcomes.
 */
interface InFlightBatch<Call> extends ClientBatch<Call> {
  /** True if the batch was sent recently and has not been resent, so that its reply is expected soon. */
  readonly isPrompt: boolean
  /**
   * True if the client has received the batch's outcomes and keeps them for callers that retry. The replicas
   * may then discard their copy of the outcomes.
   */
  readonly isDecided?: boolean
}

/** The final result of a batch, as accepted by the replication mode. Includes the outcome of each call. */
type BatchResult = Pick<ClientOutput<never> & { readonly _tag: "Settle" }, "outcomes" | "seq" | "decision">

/** Builds the error for the call at `index` in the batch. */
type ErrorOf<Sent> = (batch: Sent, index: number) => LockstepError

const NO_SESSION = SessionId(0)
/** While a batch is in flight, the next one collects calls for at least this long. */
const HOLD_MS = 2
/** With this many calls pending, fewer batches gain more than a shorter wait. */
const BUSY_CALLS_MIN = 64
const LONG_BATCHES_MAX = 1024 // long-running batches exempt from the window, so that they do not block others

/**
 * Tracks one client's calls to one partition as they move through numbered batches:
 *
 * ```
 * submit ──▶ waiting ── next ──▶ in flight ── settle ──▶ answered
 *               ▲                 │  ▲  │
 *               └─ not executed ──┘  │  └─ giveUp ──▶ undecided
 *                                    └──── retry ─────────┘
 * ```
 *
 * Invariant: `settledBelow` ≤ the number of every in-flight or undecided batch of the session < the next
 * number. A batch keeps its number when it is resent, so replicas execute it once. The mode decides where to
 * send it, when to retry, and which reply to trust.
 */
export class ClientSession<Call extends SubmittedCall, Sent extends InFlightBatch<Call>> {
  readonly inFlight = new FifoMap<Sent>()
  readonly undecided: UnknownOutcomeBatches<Sent>
  readonly limit: ConcurrencyLimit
  readonly #options: ClientOptions
  readonly #sentAs: (batch: EncodedClientBatch<Call>) => Sent
  readonly #queues: SendQueues<Call>
  readonly #window: SendWindow
  /** Numbers of the in-flight batches that are long-running. */
  readonly #long = new Set<number>()
  readonly #backoff = new ThrottleBackoff<Call>()
  /**
   * The results of batches in which a call was throttled. A retry of another call in such a batch gets its
   * outcome from here. If the batch were resent, a replica that has lost its record could execute all calls.
   */
  readonly #throttledResults = new WeakMap<Sent, BatchResult>()
  /** The time of the latest input. */
  #nowMs = 0
  /**
   * The session id assigned by the replicas. Undefined until a session is open. Reset to undefined when the
   * session expires, or when the replicas can store no more results for it.
   */
  #id: SessionId | undefined
  /** The time at which the client last found the log without a leader. */
  #leaderlessMs = Number.NEGATIVE_INFINITY
  #number = 0
  #lastSentMs = 0
  #counts = { batches: 0, commands: 0 }
  #outputs: Array<ClientOutput<Call>> = []

  /**
   * `sentAs` converts an encoded batch into the object with which the replication mode tracks that batch
   * while it is in flight.
   */
  constructor(
    options: ClientOptions,
    sentAs: (batch: EncodedClientBatch<Call>) => Sent,
    {
      routeOf,
      order = "any",
    }: { readonly routeOf?: CallRouteFunction<Call>; readonly order?: ReplyOrder } = {},
  ) {
    this.limit = new ConcurrencyLimit(options.limits, order)
    this.#options = options
    this.#sentAs = sentAs
    this.#queues = new SendQueues(options.limits, routeOf)
    this.#window = new SendWindow(options.limits.windowMax)
    this.undecided = new UnknownOutcomeBatches(options.limits.undecidedMax)
  }

  get busy(): boolean {
    return this.inFlight.size > 0 || !this.#queues.isEmpty || this.#backoff.hasRefused
  }

  get isOpen(): boolean {
    return this.#id !== undefined
  }

  get counts(): Pick<ClientCounts, "batches" | "commands" | "waiting" | "unsent"> {
    return { ...this.#counts, ...this.#queues.counts }
  }

  /** The commands that have yet to be sent. */
  get unsent(): Pick<SendQueue<Call>, "isEmpty" | "isFirstFull" | "intervalMs"> {
    return this.#queues.commands
  }

  /** Call this first for each input. Returns the current time. */
  advance({ nowMs = 0 }: { readonly nowMs?: number }): number {
    return (this.#nowMs = Math.max(this.#nowMs, nowMs))
  }

  /** Handles the news that the log has no leader. See `deadlineClockMs`. */
  leaderless(): void {
    this.#leaderlessMs = this.#nowMs
  }

  /**
   * Returns the time to compare with a call's deadline. It runs `stretchMs` late until a whole deadline has passed
   * since the log was last without a leader, because the replicas also need time after an election.
   */
  deadlineClockMs(nowMs: number): number {
    const { limits, stretchMs = 0 } = this.#options
    return nowMs < this.#leaderlessMs + limits.deadlineMs ? nowMs - stretchMs : nowMs
  }

  emit(output: ClientOutput<Call>): void {
    this.#outputs.push(output)
  }

  /** Returns and clears the outputs emitted since the last call. */
  takeOutputs(): ReadonlyArray<ClientOutput<Call>> {
    // Fast path: most inputs are submissions, which emit nothing.
    if (this.#outputs.length === 0) return NO_OUTPUTS
    const outputs = this.#outputs
    this.#outputs = []
    return outputs
  }

  /** Queues a call. If `reads` is given, the call is a query and needs no session. */
  submit(call: Call, nowMs: number, reads?: Reads): void {
    if (nowMs > this.#nowMs) this.#nowMs = nowMs
    if (!this.#backoff.admit(call, this.#nowMs)) return
    const error = this.#queues.for(reads).add(call, nowMs)
    if (error !== undefined) this.#fail(call, error)
  }

  /** Whether the next batch should collect more calls first, as in Nagle's algorithm. A lone call never waits. */
  holdsBack(reads: Reads | undefined, nowMs: number): boolean {
    const queue = this.#queues.for(reads)
    if (this.inFlight.size === 0 || queue.isFirstFull) return false
    const roundTrips = queue.counts.waiting < BUSY_CALLS_MIN ? 1 / 2 : 1
    return nowMs - this.#lastSentMs < Math.max(HOLD_MS, roundTrips * this.limit.latencyMs)
  }

  /**
   * Returns the next batch to send and marks it as in flight. Returns undefined if nothing is queued or too
   * many batches are in flight. If commands are queued and no session is open, the returned batch is a
   * request to open a session.
   */
  next(nowMs: number): Sent | undefined {
    const { commands, queries } = this.#queues
    for (const { reads, queue } of queries) {
      if (queue.isEmpty || !this.#window.admits(this.#windowUsed)) continue
      // With a full window, a stream of queries would otherwise starve commands.
      const defersToCommands = commands.firstDeadlineMs < queue.firstDeadlineMs
      if (!defersToCommands || !this.#window.admits(this.#windowUsed, this.#countPrompt))
        return this.#seal(queue, NO_SESSION, reads)
    }
    if (commands.isEmpty || !this.#window.admits(this.#windowUsed, this.#countPrompt)) return undefined
    return this.#id === undefined ? this.#open(nowMs) : this.#seal(commands, this.#id)
  }

  /**
   * Number of in-flight batches that count against the send window, the limit on concurrent batches. Up to
   * `LONG_BATCHES_MAX` long-running batches are exempt.
   */
  get #windowUsed(): number {
    return this.inFlight.size - Math.min(this.#long.size, LONG_BATCHES_MAX)
  }

  /** Counts the in-flight batches whose replies are expected soon. */
  readonly #countPrompt = (): number =>
    this.inFlight.values().filter(({ isPrompt, number }) => isPrompt && !this.#long.has(number)).length

  #seal(queue: SendQueue<Call>, session: SessionId, reads?: Reads): Sent | undefined {
    const room = this.limit.room(this.#nowMs)
    const draft = room > 0 ? queue.take(room) : undefined
    if (draft === undefined) return undefined
    const { bytes, deadlineMs } = draft
    const calls = [...draft.calls]
    const number = this.#number
    this.#number += calls.length
    const settledBelow = reads === undefined ? this.#settledBelow(session, number) : 0
    const payload = queue.seal(draft, { client: this.#options.client, session, number, settledBelow })
    this.#lastSentMs = this.#nowMs
    this.#counts.batches++
    this.#counts.commands += calls.length
    if (draft.isLong) this.#long.add(number)
    else this.limit.sent(number, calls.length, this.#nowMs)
    const kind = reads === undefined ? "command" : "query"
    return this.#trackInFlight({ kind, number, session, payload, reads, bytes, calls, deadlineMs })
  }

  /**
   * Returns the lowest command sequence number in session `id` whose result the client may still need, or
   * `next` if there is none. Replicas may discard the stored results of all lower numbers.
   */
  #settledBelow(id: SessionId, next: number): number {
    let floor = next
    const open = this.undecided.all.filter(({ isDecided }) => isDecided !== true)
    for (const batches of [this.inFlight.values(), open])
      for (const { session, number } of batches) if (session === id) floor = Math.min(floor, number)
    return floor
  }

  /**
   * Creates the request that asks the replicas to open a session, and marks it as in flight. Returns
   * undefined if such a request is already in flight.
   */
  #open(nowMs: number): Sent | undefined {
    if (this.inFlight.values().some(({ kind }) => kind === "opening")) return undefined
    const number = this.#number++
    const payload = CORE_ENTRIES.encode("Opening", { client: this.#options.client, number })
    const deadlineMs = nowMs + this.#options.limits.deadlineMs
    const nothing = { session: NO_SESSION, reads: undefined, bytes: 0, calls: [] }
    return this.#trackInFlight({ kind: "opening", number, payload, deadlineMs, ...nothing })
  }

  #trackInFlight(batch: EncodedClientBatch<Call>): Sent {
    const sent = this.#sentAs(batch)
    this.inFlight.set(sent.number, sent)
    return sent
  }

  /**
   * Handles the reply to a request to open a session, and adopts the session id `id`. If a session is already
   * open, the client keeps that session.
   */
  handleOpened(opening: Sent, id: SessionId): void {
    this.forget(opening)
    this.#id ??= id
  }

  /**
   * Delivers a batch's result to the waiting callers.
   *
   * Pass `isOnlyCopy: true` if the replicas cannot have executed any other transmission of this batch. If the
   * result then reports an expired session, the client can safely resend the batch in a new session.
   */
  settle(batch: Sent, answer: BatchResult, { isOnlyCopy }: { readonly isOnlyCopy: boolean }): void {
    this.end(batch)
    if (isSessionExpired(answer.outcomes)) return this.#handleExpired(batch, isOnlyCopy)
    const outcomes = withoutPostponedOutcomes(answer.outcomes)
    const isFull = batch.kind === "command" && this.#window.handleReply(outcomes.length, this.#countPrompt)
    if (isFull) this.#dropSession(batch.session) // a new session has capacity for results
    if (outcomes.length < answer.outcomes.length) this.#putBack(batch, outcomes.length)
    const calls = outcomes.some(exceededLimitOf) ? this.#failThrottled(batch, answer) : batch.calls
    this.emit({ _tag: "Settle", calls, ...answer, outcomes })
    // Callers that already got an "undecided" error for this batch may still retry.
    if (batch.calls.includes(undefined)) this.undecided.add(batch)
  }

  /**
   * Fails the calls of a batch that exceeded the caller's rate limit, and backs off. Returns the batch's calls
   * without the failed ones.
   */
  #failThrottled(batch: Sent, answer: BatchResult): ReadonlyArray<Call | undefined> {
    const { calls } = batch
    this.#throttledResults.set(batch, answer)
    return calls.map((call, index) => {
      const limit = exceededLimitOf(answer.outcomes[index])
      if (limit === undefined || call === undefined) return call
      const error = (): LockstepError => rateLimitError(this.#options.client, limit)
      this.emit({ _tag: "Fail", call, error: error(), calls, isOutcome: true })
      // The queued calls were accepted without regard to the limit.
      if (this.#backoff.handleThrottled(limit, this.#nowMs)) this.#failDrafts(this.#queues.drop(), error)
      return undefined
    })
  }

  /**
   * Handles a reply saying that the replicas have evicted the batch's session. The batch is requeued for a
   * new session if two conditions hold:
   *
   * - The replicas cannot have executed any transmission of the batch (`isOnlyCopy`).
   * - No caller has received an unknown-outcome error. Such a caller may have issued its call again.
   *
   * Otherwise the batch's calls fail with SessionExpired.
   */
  #handleExpired(batch: Sent, isOnlyCopy: boolean): void {
    this.#dropSession(batch.session)
    if (isOnlyCopy && !batch.calls.includes(undefined)) this.#putBack(batch)
    else this.#failAll(batch.calls, () => new SessionExpired(`Command ${batch.number}`))
  }

  #dropSession(session: SessionId): void {
    if (this.#id === session) this.#id = undefined
  }

  #putBack(batch: Sent, from = 0): void {
    this.#queues.for(batch.reads).putBack(batch.payload, batch, from)
  }

  /**
   * Puts a batch's calls back in the queue, so that they are batched again by destination. Used when a
   * membership change has moved the calls' actors to different replicas. The caller must be certain that no
   * replica will execute the original batch.
   */
  regroup(batch: Sent): void {
    this.forget(batch)
    this.#putBack(batch)
  }

  /**
   * Fails the calls of a batch that no replica will ever execute. If the batch is a request to open a
   * session, also fails the queued commands that were waiting for that session.
   */
  refuse(batch: Sent, error: () => LockstepError): void {
    this.abandon(batch, error)
    if (batch.kind === "opening") this.#failDrafts(this.#queues.commands.drop(), error)
  }

  /**
   * Fails the calls of a batch with `error`. The caller must be certain that no replica has executed the
   * batch or ever will.
   */
  abandon(batch: Sent, error: () => LockstepError): void {
    this.forget(batch)
    this.#failAll(batch.calls, error)
  }

  /**
   * Fails a batch that may or may not have been executed. The batch is retained for a while, so that callers
   * can retry.
   */
  giveUp(batch: Sent, errorOf: ErrorOf<Sent>): void {
    this.end(batch)
    const { calls } = batch
    for (const [index, call] of calls.entries())
      if (call !== undefined) this.emit({ _tag: "Fail", call, error: errorOf(batch, index), calls })
    this.undecided.add(batch)
  }

  /**
   * Retries a call that failed earlier with an unknown outcome. `number` is the call's sequence number.
   *
   * Returns the batch that contains the call, which the replication mode must then resend. Returns undefined
   * if that batch is already in flight or its result is known. If the client has discarded the batch, fails the call with
   * SessionExpired and returns undefined.
   */
  retry(number: number, call: Call, nowMs: number, errorOf: ErrorOf<Sent>): Sent | undefined {
    const undecided = this.undecided.take(number)
    const batch = undecided ?? this.inFlight.values().find((other) => other.holds(number))
    if (batch === undefined) {
      this.#fail(call, new SessionExpired(`Command ${number}`))
      return undefined
    }
    const index = number - batch.number
    const before = batch.calls[index]
    if (before !== undefined) this.#fail(before, errorOf(batch, index))
    batch.calls[index] = call
    batch.deadlineMs = nowMs + this.#options.limits.deadlineMs
    if (undecided === undefined) return undefined // already resent for another of its callers
    const known = this.#throttledResults.get(batch)
    if (known !== undefined) {
      this.settle(batch, known, { isOnlyCopy: false })
      return undefined
    }
    this.inFlight.set(batch.number, batch)
    this.#queues.for(batch.reads).hold(batch.calls.length, batch.bytes)
    return batch
  }

  /** Lets later batches pass an in-flight batch whose result may take long. */
  markLong({ number }: Sent): void {
    this.#long.add(number)
  }

  /** Like `markLong`, and the batch no longer counts as load: it waits at a replica that the client has left. */
  bypass(batch: Sent): void {
    this.markLong(batch)
    this.limit.forget(batch.number)
  }

  /** Fails the unsent calls that cannot meet their deadline, and those that exceeded the caller's rate limit. */
  expireWaiting(nowMs: number, error: () => LockstepError): void {
    this.#nowMs = nowMs
    for (const [call, limit] of this.#backoff.takeRefused())
      this.#fail(call, rateLimitError(this.#options.client, limit))
    if (this.#queues.isEmpty) return
    this.#failDrafts(this.#queues.drop(this.deadlineClockMs(nowMs)), error)
    let shed: Overloaded | undefined
    const hopeless = this.#queues.drop(
      this.deadlineClockMs(nowMs + this.limit.neededMs(this.#options.limits.deadlineMs)),
    )
    this.#failDrafts(
      hopeless,
      () =>
        (shed ??= new Overloaded(
          `The group takes ${Math.round(this.limit.latencyMs)} ms to answer, and the call has waited behind earlier calls until too little of its deadline remained`,
        )),
    )
  }

  /** Fails all unsent calls, and moves the deadline of every in-flight batch to now. */
  close(nowMs: number): void {
    this.#leaderlessMs = Number.NEGATIVE_INFINITY
    this.#failDrafts(this.#queues.drop(), clientClosedError)
    for (const batch of this.inFlight.values()) batch.deadlineMs = nowMs
  }

  /**
   * Removes the batch from the in-flight set, so that its calls stop counting against the client's limits on
   * pending commands and bytes.
   */
  forget({ number, reads, calls, bytes }: Sent): void {
    this.#long.delete(number)
    this.limit.forget(number)
    if (this.inFlight.delete(number)) this.#queues.for(reads).release(calls.length, bytes)
  }

  /** Removes a batch that has been answered or has timed out. */
  end(batch: Sent): void {
    this.limit.ended(batch.number, this.#nowMs, {
      hasBacklog: !this.#queues.isEmpty,
      isTimeout: this.deadlineClockMs(this.#nowMs) >= batch.deadlineMs,
    })
    this.forget(batch)
  }

  #failDrafts(drafts: ReadonlyArray<BatchDraft<Call>>, error: () => LockstepError): void {
    for (const { calls } of drafts) this.#failAll(calls, error)
  }

  #failAll(calls: ReadonlyArray<Call | undefined>, error: () => LockstepError): void {
    for (const call of calls) if (call !== undefined) this.#fail(call, error())
  }

  #fail(call: Call, error: LockstepError): void {
    this.emit({ _tag: "Fail", call, error })
  }
}

const NO_OUTPUTS: ReadonlyArray<never> = []
