import { type Duration, millisecondsOf } from "@lockstep/actor"
import { until } from "../control/until.ts"
import type { Host } from "../host/running-host.ts"
import { ClockOffsets } from "../timing/clock-offsets.ts"
import { nextStopMsOf } from "./run-stops.ts"
import { dueWorkOf, latestViewsOf, pendingMessagesOf, uncommittedWorkOf } from "./settlement.ts"

const POLL_MS = 2
const SETTLE_TIMEOUT_MS = 10_000

/** Moves the time of the groups of `develop()`, and waits for the work that becomes due. */
export class DevelopmentClock {
  readonly #hosts: ReadonlyArray<Host>
  readonly #hasWorkflows: boolean
  readonly #offsets = new Map<string, ClockOffsets>()
  /** The time that `advance()` was asked for, and has not yet added. */
  #leftMs = 0
  #timer: NodeJS.Timeout | undefined

  /** The caller may add to `hosts` until the first `advance()`. */
  constructor(hosts: ReadonlyArray<Host>, { hasWorkflows }: { readonly hasWorkflows: boolean }) {
    this.#hosts = hosts
    this.#hasWorkflows = hasWorkflows
  }

  readonly offsetsOf = (group: string): ClockOffsets => {
    const known = this.#offsets.get(group) ?? new ClockOffsets()
    this.#offsets.set(group, known)
    return known
  }

  readonly advance = (duration: Duration): PromiseLike<void> => {
    const ms = typeof duration === "number" ? duration : millisecondsOf(duration)
    if (ms === undefined || !(ms >= 0 && Number.isFinite(ms)))
      throw new TypeError(
        `advance() requires a non-negative number of milliseconds, or a text such as "30 days"; got ${duration}.`,
      )
    this.#leftMs += ms
    // A run that has ended in the current millisecond has ended before this call.
    for (const one of this.#offsets.values()) one.skipped.add(one.now() + 1, one.now() + this.#leftMs)
    this.#move()
    // No promise, because a caller that does not wait must get no rejection.
    // oxlint-disable-next-line unicorn/no-thenable -- awaiting the result is optional
    return { then: (onSettled, onTimeout) => this.settled().then(onSettled, onTimeout) }
  }

  readonly settled = async ({ timeoutMs = SETTLE_TIMEOUT_MS } = {}): Promise<void> => {
    const findWork = (): ReadonlyArray<string> => {
      const views = latestViewsOf(this.#hosts)
      const work = [
        ...uncommittedWorkOf(views),
        ...pendingMessagesOf(views),
        ...dueWorkOf(views, this.#nowMs),
      ]
      if (this.#leftMs > 0) work.push(`advance() has ${Math.ceil(this.#leftMs)} ms left to add`)
      return work
    }
    const work = await until(findWork, {
      timeoutMs,
      intervalMs: POLL_MS,
      isDone: ({ length }) => length === 0,
    })
    if (work.length > 0)
      throw new Error(
        `The groups have not settled within ${timeoutMs} ms: ${work.join("; ")}. Check for actors that send messages without end, ${this.#hasWorkflows ? "for effects that hang, " : ""}and for stopped replicas, or pass a larger \`timeoutMs\` to settled().`,
      )
  }

  close(): void {
    clearTimeout(this.#timer)
    this.#leftMs = 0
  }

  /** All groups have the same time. */
  get #nowMs(): number {
    return this.#offsets.values().next().value?.now() ?? Date.now()
  }

  #move(): void {
    clearTimeout(this.#timer)
    const ms = Math.min(this.#leftMs, this.#hasWorkflows ? this.#roomMs() : Infinity)
    this.#leftMs -= ms
    if (ms > 0) for (const one of this.#offsets.values()) one.advance(ms)
    if (this.#leftMs > 0) this.#timer = setTimeout(() => this.#move(), POLL_MS).unref()
  }

  /** Returns how far the time may move now, without passing a run's next step or timing out an effect. */
  #roomMs(): number {
    const [views, nowMs] = [latestViewsOf(this.#hosts), this.#nowMs]
    if (pendingMessagesOf(views).length > 0) return 0 // one may start a run
    const outboxes = [...views.values()].flatMap((view) => view?.outbox ?? [])
    if (outboxes.every(({ runs }) => runs.openCount === 0)) return Infinity
    if (dueWorkOf(views, nowMs).length > 0) return 0
    return Math.min(...outboxes.map(nextStopMsOf)) - nowMs
  }
}
