import { setTimeout as sleep } from "node:timers/promises"
import { NoQuorum, NotEnoughReplicas, OutcomeUnknown, Overloaded } from "@lockstep/core"

/** The number of unanswered calls at the start, and under the heaviest load. Fewer would waste round trips. */
const WINDOW_MIN = 128
/** A call that takes longer shows a queue in the group. Further calls would only delay other callers. */
const SLOW_CALL_MS = 3000
const RETRY_MS = 500

interface PacerOptions {
  /** The pacer gives up once the group has answered no call for this long. */
  readonly patienceMs: number
  /** Resumes a call whose outcome is unknown under its own number, so that it takes effect once. */
  readonly resume: (error: OutcomeUnknown | NoQuorum) => Promise<unknown>
}

/**
 * Sends a command's calls as fast as a group answers them. The window of unanswered calls grows with each quick answer,
 * and halves when a call is slow or fails for a passing reason. Such a call is repeated. Calls beyond the window wait
 * here, where no deadline runs.
 */
export class CallPacer {
  readonly #options: PacerOptions
  /** The calls that wait for the window, oldest first. */
  readonly #waiting = new Set<() => void>()
  #window = WINDOW_MIN
  #unanswered = 0
  #answeredAtMs = Number.NEGATIVE_INFINITY
  /** Calls that began before this time say nothing about the current window. */
  #halvedAtMs = Number.NEGATIVE_INFINITY

  constructor(options: PacerOptions) {
    this.#options = options
  }

  /** Rejects with the call's own error, or with its last passing one once the patience has run out. */
  async send(call: () => Promise<unknown>): Promise<unknown> {
    const sinceMs = performance.now()
    if (this.#unanswered < this.#window) this.#unanswered++
    else await new Promise<void>((resolve) => void this.#waiting.add(resolve))
    try {
      return await this.#repeat(call, sinceMs)
    } finally {
      this.#unanswered--
      this.#admitWaiting()
    }
  }

  async #repeat(call: () => Promise<unknown>, sinceMs: number): Promise<unknown> {
    let undecided: OutcomeUnknown | NoQuorum | undefined
    for (;;) {
      const startedMs = performance.now()
      try {
        const result = await (undecided === undefined ? call() : this.#options.resume(undecided))
        this.#answered(startedMs)
        return result
      } catch (cause) {
        // A refusal of a resumed call does not show that its first attempt has failed, so it is never sent anew.
        if (cause instanceof OutcomeUnknown || cause instanceof NoQuorum) undecided = cause
        else if (!(cause instanceof Overloaded || cause instanceof NotEnoughReplicas)) throw cause
        this.#halve(startedMs)
        const silentMs = performance.now() - Math.max(sinceMs, this.#answeredAtMs)
        if (silentMs >= this.#options.patienceMs) throw undecided ?? cause
      }
      await sleep(RETRY_MS, undefined, { ref: false }) // a command that has failed must not linger
    }
  }

  #answered(startedMs: number): void {
    this.#answeredAtMs = performance.now()
    if (this.#answeredAtMs - startedMs > SLOW_CALL_MS) this.#halve(startedMs)
    else if (this.#waiting.size > 0) this.#window++
  }

  #halve(startedMs: number): void {
    if (startedMs < this.#halvedAtMs) return
    this.#halvedAtMs = performance.now()
    this.#window = Math.max(WINDOW_MIN, Math.floor(this.#window / 2))
  }

  #admitWaiting(): void {
    for (const admit of this.#waiting) {
      if (this.#unanswered >= this.#window) return
      this.#waiting.delete(admit)
      this.#unanswered++
      admit()
    }
  }
}
