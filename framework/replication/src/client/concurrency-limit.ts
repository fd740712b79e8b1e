import type { ClientLimits } from "../protocol/limits.ts"
import { StandingDelay } from "./standing-delay.ts"

/** The share of its deadline that a call should spend in the replicas' queue, at most. */
const TARGET_SHARE = 1 / 8
/** The lowest target for the queueing delay. A shorter delay is no evidence of a queue. */
const TARGET_MS_MIN = 500
/** The lowest concurrency limit in modes that reply out of order. It keeps a few slow actors from blocking all calls. */
const UNORDERED_CALLS_MIN = 16

/** Whether the replicas answer batches in the order of the log, or one batch may wait while they answer others. */
export type ReplyOrder = "log" | "any"

interface BatchEnd {
  /** Whether calls are waiting to be sent. */
  readonly hasBacklog: boolean
  readonly isTimeout?: boolean
}

interface QueuedBatch {
  readonly number: number
  readonly calls: number
  /** The calls in flight once this batch was sent. */
  readonly load: number
  /** How long the replicas had worked on that load by then. They may answer several batches at once. */
  readonly workedMs: number
  readonly sentMs: number
  /** When the batch entered the replicas' queue. Undefined while it waits for the log. */
  queuedMs: number | undefined
  isOvertaken: boolean
}

/**
 * Keeps a client's excess calls in the client. There they can still fail with `Overloaded`, whereas replicas would
 * execute them after their deadline, and delay every later call beyond its own.
 *
 * By Little's law, `load` calls that took `delay` allow `load × target / delay` calls in flight. A batch that a later
 * one has overtaken is lost, or waits for its actor or for another replica. It never stops the next batch alone.
 */
export class ConcurrencyLimit {
  readonly #order: ReplyOrder
  readonly #targetMs: number
  readonly #initial: number
  readonly #min: number
  readonly #latency = new StandingDelay()
  /** The batches in flight, oldest first. `#load` is the sum of their calls. */
  readonly #batches: Array<QueuedBatch> = []
  #load = 0
  #limit: number
  /** Whether calls have waited for this limit since the client last had none to send. */
  #hasHeld = false
  /** Whether a batch has also ended since then. Until that happens, the replicas may be down instead of busy. */
  #isCongested = false
  /** The longest latency of the current congestion. One small, quick batch says little about the next ones. */
  #expectedMs = 0

  constructor({ deadlineMs, batchCommandsMax }: ClientLimits, order: ReplyOrder) {
    this.#order = order
    this.#targetMs = Math.max(TARGET_MS_MIN, deadlineMs * TARGET_SHARE)
    this.#min = order === "log" ? 1 : UNORDERED_CALLS_MIN
    this.#limit = this.#initial = Math.max(2048, batchCommandsMax)
  }

  /** The time from sending a batch to its result, without outages. */
  get latencyMs(): number {
    return this.#latency.ms
  }

  /** The time that a reply spends behind this client's own backlog. A copy that is sent sooner only adds to it. */
  get queueMs(): number {
    return this.#isCongested ? 2 * this.#targetMs : 0
  }

  /** An unsent call is hopeless once less than this remains of its time. A call that has just been made never is. */
  neededMs(deadlineMs: number): number {
    const ms = this.#expectedMs
    if (this.#order === "any" ? !this.#isCongested : ms < this.#targetMs / 4) return 0
    return Math.max(0, Math.min(3 * ms, ms + 2 * this.#targetMs, deadlineMs - 3 * this.#targetMs))
  }

  /** Returns the number of calls that the next batch may hold; 0 if it must wait. */
  room(nowMs: number): number {
    const [first, last] = [this.#first, this.#batches.at(-1)]
    const half = Math.ceil(this.#limit / 2) // so that the replicas work on one batch while the next one travels
    if (first === undefined || last === undefined || this.#load < this.#min) return half
    const stallMs = Math.max(this.#targetMs / 4, 1.5 * this.#latency.ms)
    if (this.#load < this.#limit && nowMs - (first.queuedMs ?? nowMs) < stallMs) return half
    this.#hasHeld = true
    // One call, at growing intervals, finds out whether only the earlier batches are slow.
    const mayProbe = nowMs - last.sentMs >= Math.max(stallMs, last.sentMs - first.sentMs)
    return this.#order === "any" && mayProbe ? 1 : 0
  }

  get #first(): QueuedBatch | undefined {
    return this.#batches.find(({ isOvertaken }) => !isOvertaken)
  }

  sent(number: number, calls: number, nowMs: number): void {
    this.#load += calls
    const queuedMs = this.#order === "log" ? undefined : nowMs
    const workedMs = nowMs - (this.#first?.queuedMs ?? nowMs)
    this.#batches.push({
      number,
      calls,
      load: this.#load,
      workedMs,
      sentMs: nowMs,
      queuedMs,
      isOvertaken: false,
    })
  }

  /** The batch has reached the replicas. A wait for the log does not count, because smaller batches would not shorten it. */
  queued(number: number, nowMs: number): void {
    const batch = this.#batches.find((one) => one.number === number)
    if (batch !== undefined) batch.queuedMs ??= nowMs
  }

  /** Handles the result or the timeout of a batch. */
  ended(number: number, nowMs: number, { hasBacklog, isTimeout }: BatchEnd): void {
    const index = this.#batches.findIndex((one) => one.number === number)
    const batch = this.#batches[index]
    if (batch === undefined) return
    this.forget(number)
    // A batch that was sent shortly before its deadline must not pass for a quick one.
    if (isTimeout === true && nowMs - batch.sentMs < this.#targetMs) return
    for (const earlier of this.#batches.slice(0, index)) earlier.isOvertaken = true
    this.#latency.add(batch.sentMs, nowMs)
    // A batch has not waited for those that it overtook.
    const { load, workedMs } = index === 0 ? batch : { load: batch.calls, workedMs: 0 }
    const growth = this.#targetMs / (workedMs + nowMs - (batch.queuedMs ?? nowMs))
    const grown = growth > 4 ? Math.max(this.#limit, 2 * load) : 2 * load
    if (hasBacklog) this.#limit = Math.max(this.#min, Math.min(grown, load * growth))
    else if (growth > 4) this.#limit = Math.max(grown, this.#initial)
    this.#isCongested = this.#hasHeld &&= hasBacklog
    this.#expectedMs = Math.max(this.#latency.ms, this.#isCongested ? this.#expectedMs : 0)
  }

  /** Removes a batch whose fate says nothing about the replicas' queue. */
  forget(number: number): void {
    const index = this.#batches.findIndex((one) => one.number === number)
    if (index >= 0) this.#load -= this.#batches.splice(index, 1)[0]?.calls ?? 0
  }
}
