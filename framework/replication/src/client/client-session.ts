import {
  clientClosed,
  encodeOpening,
  FifoMap,
  type LockstepError,
  SessionExpired,
  SessionId,
} from "@lockstep/core"
import type { Batch, Sealed } from "./batch.ts"
import type { ClientCounts, ClientOptions, ClientOutput, Reads, Submission } from "../protocol/mode.ts"
import type { Draft, Outbox, RouteOf } from "./outbox.ts"
import { Outboxes } from "./outboxes.ts"
import { Undecided } from "./undecided.ts"
import { executedOf, isExpired, Window } from "./window.ts"

/** What a mode knows of a batch that it has sent. */
interface InFlight<Call> extends Batch<Call> {
  /** It was sent once, not long ago: its answer is to come soon. */
  readonly isPrompt: boolean
  /** Its outcomes are here, for callers who ask again: replicas may forget them. */
  readonly isDecided?: boolean
}

/** What a batch came to. */
type Answer = Pick<ClientOutput<never> & { readonly _tag: "Settle" }, "outcomes" | "seq" | "decision">

/** What the caller is told of the call at this index. */
type ErrorOf<Sent> = (batch: Sent, index: number) => LockstepError

const NO_SESSION = SessionId(0)
const LONG_MAX = 1024 // batches that may take long, beside the window: others need not wait for them

/**
 * The calls of one client in one partition, on their way through numbered batches:
 *
 * ```
 * submit ──▶ waiting ── next ──▶ in flight ── settle ──▶ answered
 *               ▲                 │  ▲  │
 *               └─ not executed ──┘  │  └─ giveUp ──▶ undecided
 *                                    └──── retry ─────────┘
 * ```
 *
 * settledBelow ≤ the number of each batch of the session that is in flight or undecided < the next number. A batch keeps its number however often it is
 * sent, so replicas execute it once. Whom to send it to, when to do so again, and which answer to believe is the mode's business.
 */
export class ClientSession<Call extends Submission, Sent extends InFlight<Call>> {
  readonly inFlight = new FifoMap<Sent>()
  readonly undecided: Undecided<Sent>
  readonly #options: ClientOptions
  readonly #sentAs: (batch: Sealed<Call>) => Sent
  readonly #outboxes: Outboxes<Call>
  readonly #window: Window
  /** Numbers of batches in flight that may take long. */
  readonly #long = new Set<number>()
  /** What replicas know it by; undefined until they have opened it, and once it has expired or is full. */
  #id: SessionId | undefined
  #number = 0
  #counts = { batches: 0, commands: 0 }
  #outputs: Array<ClientOutput<Call>> = []

  /** `sentAs` adds what the mode has to know of a batch. */
  constructor(options: ClientOptions, sentAs: (batch: Sealed<Call>) => Sent, routeOf?: RouteOf<Call>) {
    this.#options = options
    this.#sentAs = sentAs
    this.#outboxes = new Outboxes(options.limits, routeOf)
    this.#window = new Window(options.limits.windowMax)
    this.undecided = new Undecided(options.limits.undecidedMax)
  }

  get busy(): boolean {
    return this.inFlight.size > 0 || !this.#outboxes.isEmpty
  }

  get isOpen(): boolean {
    return this.#id !== undefined
  }

  get counts(): Pick<ClientCounts, "batches" | "commands" | "waiting" | "unsent"> {
    return { ...this.#counts, ...this.#outboxes.counts }
  }

  say(output: ClientOutput<Call>): void {
    this.#outputs.push(output)
  }

  /** All that was said since the last time. */
  take(): ReadonlyArray<ClientOutput<Call>> {
    // most inputs are submissions, and lead to nothing yet
    if (this.#outputs.length === 0) return NOTHING
    const outputs = this.#outputs
    this.#outputs = []
    return outputs
  }

  /** With `reads`, it is a query that needs no session. */
  submit(call: Call, nowMs: number, reads?: Reads): void {
    const error = this.#outboxes.for(reads).add(call, nowMs)
    if (error !== undefined) this.#fail(call, error)
  }

  /** What is to be sent now, if anything waits and the window allows it: it is in flight from here on. The first is the opening of a session. */
  next(nowMs: number, order: "queries-first" | "oldest-first" = "queries-first"): Sent | undefined {
    const { commands, queries } = this.#outboxes
    for (const { reads, outbox } of queries) {
      if (outbox.isEmpty || !this.#window.admits(this.#size)) continue
      // With a full window, a stream of queries would otherwise starve commands.
      const yields = order === "oldest-first" && commands.firstDeadlineMs < outbox.firstDeadlineMs
      if (!yields || !this.#window.admits(this.#size, this.#prompt))
        return this.#seal(outbox, NO_SESSION, reads)
    }
    if (commands.isEmpty || !this.#window.admits(this.#size, this.#prompt)) return undefined
    return this.#id === undefined ? this.#open(nowMs) : this.#seal(commands, this.#id)
  }

  /** Batches in flight that count. */
  get #size(): number {
    return this.inFlight.size - Math.min(this.#long.size, LONG_MAX)
  }

  /** How many are to be answered soon. */
  readonly #prompt = (): number =>
    this.inFlight.values().filter(({ isPrompt, number }) => isPrompt && !this.#long.has(number)).length

  #seal(outbox: Outbox<Call>, session: SessionId, reads?: Reads): Sent | undefined {
    const draft = outbox.take()
    if (draft === undefined) return undefined
    const { bytes, deadlineMs } = draft
    const calls = [...draft.calls]
    const number = this.#number
    this.#number += calls.length
    const settledBelow = reads === undefined ? this.#settledBelow(session, number) : 0
    const payload = outbox.seal(draft, { client: this.#options.client, session, number, settledBelow })
    this.#counts.batches++
    this.#counts.commands += calls.length
    if (draft.isLong) this.#long.add(number)
    const kind = reads === undefined ? "command" : "query"
    return this.#sent({ kind, number, session, payload, reads, bytes, calls, deadlineMs })
  }

  /** Every number below it is settled, so replicas may forget those answers. */
  #settledBelow(id: SessionId, next: number): number {
    let floor = next
    const open = this.undecided.all.filter(({ isDecided }) => isDecided !== true)
    for (const batches of [this.inFlight.values(), open])
      for (const { session, number } of batches) if (session === id) floor = Math.min(floor, number)
    return floor
  }

  /** One at a time. */
  #open(nowMs: number): Sent | undefined {
    if (this.inFlight.values().some(({ kind }) => kind === "opening")) return undefined
    const number = this.#number++
    const payload = encodeOpening({ client: this.#options.client, number })
    const deadlineMs = nowMs + this.#options.limits.deadlineMs
    const nothing = { session: NO_SESSION, reads: undefined, bytes: 0, calls: [] }
    return this.#sent({ kind: "opening", number, payload, deadlineMs, ...nothing })
  }

  #sent(batch: Sealed<Call>): Sent {
    const sent = this.#sentAs(batch)
    this.inFlight.set(sent.number, sent)
    return sent
  }

  /** An opening was answered. Whichever is answered first counts. */
  opened(opening: Sent, id: SessionId): void {
    this.forget(opening)
    this.#id ??= id
  }

  /** A batch was answered. `isOnlyCopy`: nobody else can have executed it, or have let go what it came to. */
  settle(batch: Sent, answer: Answer, { isOnlyCopy }: { readonly isOnlyCopy: boolean }): void {
    this.forget(batch)
    if (isExpired(answer.outcomes)) return this.#expired(batch, isOnlyCopy)
    const outcomes = executedOf(answer.outcomes)
    const isFull = batch.kind === "command" && this.#window.answered(outcomes.length, this.#prompt)
    if (isFull) this.#leave(batch.session) // another one has room
    if (outcomes.length < answer.outcomes.length) this.#putBack(batch, outcomes.length)
    this.say({ _tag: "Settle", calls: batch.calls, ...answer, outcomes })
    // others of the batch, who were told that nobody knows, may yet ask
    if (batch.calls.includes(undefined)) this.undecided.add(batch)
  }

  /**
   * Replicas have forgotten the session. What cannot have been executed goes out again in a new one, and the caller notices nothing. Where somebody was told
   * that nobody knows, it may have been issued anew.
   */
  #expired(batch: Sent, isOnlyCopy: boolean): void {
    this.#leave(batch.session)
    if (isOnlyCopy && !batch.calls.includes(undefined)) this.#putBack(batch)
    else this.#failAll(batch.calls, () => new SessionExpired(`number ${batch.number}`))
  }

  #leave(session: SessionId): void {
    if (this.#id === session) this.#id = undefined
  }

  #putBack(batch: Sent, from = 0): void {
    this.#outboxes.for(batch.reads).putBack(batch.payload, batch, from)
  }

  /** Nobody has executed it, or will, and its calls have different routes by now: they go out again in other batches. */
  regroup(batch: Sent): void {
    this.forget(batch)
    this.#putBack(batch)
  }

  /** Nobody has executed it, or will. Without a session, nothing that waits for one can be sent. */
  refuse(batch: Sent, error: () => LockstepError): void {
    this.abandon(batch, error)
    if (batch.kind === "opening") this.#failDrafts(this.#outboxes.commands.drop(), error)
  }

  /** Nobody has executed it, or will. */
  abandon(batch: Sent, error: () => LockstepError): void {
    this.forget(batch)
    this.#failAll(batch.calls, error)
  }

  /** Nobody can say whether it was executed. It is remembered for a while, so that callers can ask again. */
  giveUp(batch: Sent, errorOf: ErrorOf<Sent>): void {
    this.forget(batch)
    const { calls } = batch
    for (const [index, call] of calls.entries())
      if (call !== undefined) this.say({ _tag: "Fail", call, error: errorOf(batch, index), calls })
    this.undecided.add(batch)
  }

  /** A caller asks again. Yields the batch if it is in flight again, and has to be sent. */
  retry(number: number, call: Call, nowMs: number, errorOf: ErrorOf<Sent>): Sent | undefined {
    const undecided = this.undecided.take(number)
    const batch = undecided ?? this.inFlight.values().find((other) => other.holds(number))
    if (batch === undefined) {
      this.#fail(call, new SessionExpired(`number ${number}`))
      return undefined
    }
    const index = number - batch.number
    const before = batch.calls[index]
    if (before !== undefined) this.#fail(before, errorOf(batch, index))
    batch.calls[index] = call
    batch.deadlineMs = nowMs + this.#options.limits.deadlineMs
    if (undecided === undefined) return undefined // it was sent again for another of its callers
    this.inFlight.set(batch.number, batch)
    this.#outboxes.for(batch.reads).hold(batch.calls.length, batch.bytes)
    return batch
  }

  /** Nothing that waits longer than until now is sent. */
  expireWaiting(nowMs: number, error: () => LockstepError): void {
    this.#failDrafts(this.#outboxes.drop(nowMs), error)
  }

  /** Nothing more is sent, and the time of what is in flight is over. */
  close(nowMs: number): void {
    this.#failDrafts(this.#outboxes.drop(), clientClosed)
    for (const batch of this.inFlight.values()) batch.deadlineMs = nowMs
  }

  /** Its answer is not waited for any more. */
  forget({ number, reads, calls, bytes }: Sent): void {
    this.#long.delete(number)
    if (this.inFlight.delete(number)) this.#outboxes.for(reads).release(calls.length, bytes)
  }

  #failDrafts(drafts: ReadonlyArray<Draft<Call>>, error: () => LockstepError): void {
    for (const { calls } of drafts) this.#failAll(calls, error)
  }

  #failAll(calls: ReadonlyArray<Call | undefined>, error: () => LockstepError): void {
    for (const call of calls) if (call !== undefined) this.#fail(call, error())
  }

  #fail(call: Call, error: LockstepError): void {
    this.say({ _tag: "Fail", call, error })
  }
}

const NOTHING: ReadonlyArray<never> = []
