import type { ClockReading } from "../../protocol/mode.ts"

/** Each voter waits this much longer than the one before it in the roster, so that one tick usually suffices. */
const STAGGER_MS = 50

/** A tick counts as lost if the log has been silent for this long. Doubles with each loss in a row. */
const LOST_AFTER_MS = 2000

/** In a log that is never silent, a tick counts as lost after this long, if later entries have arrived. */
const LOST_AFTER_MS_MAX = 20_000

const BACKOFF_MS_MAX = 10_000

/** A change between the wall clock and the monotonic clock that is larger than this means a clock was set. */
const CLOCK_STEP_MS = 1000

/**
 * Decides when a voter appends a `Tick` to an idle log, so that due timers fire. It estimates the log's time from
 * the entries' timestamps and the monotonic clock, so a wrong wall clock does no harm. A tick that comes too
 * early fires nothing.
 */
export class TickScheduler {
  /** Log time minus monotonic time. Undefined until a tick has measured it. */
  #offsetMs: number | undefined
  #wallOffsetMs: number | undefined
  #nowMs = 0
  #lastEntryMs = 0
  /** The log's time at that entry. */
  #logMs = 0
  #lastStepMs = 0
  /** The tick that is on its way, with the due time that it was sent for, and the log's least time by then. */
  #outstanding: { readonly dueMs: number; readonly sentMs: number; readonly logMs: number } | undefined
  /** The number of ticks in a row that were lost or came too early. */
  #failures = 0

  /** Takes the local clocks. After a step of the wall clock, the log's clock may have stepped too. */
  observeClock({ monotonicMs, wallMs }: ClockReading): void {
    const wallOffsetMs = wallMs - monotonicMs
    // Small steps add up, because the reference changes only with a new measurement.
    if (Math.abs(wallOffsetMs - (this.#wallOffsetMs ??= wallOffsetMs)) > CLOCK_STEP_MS) {
      this.#wallOffsetMs = wallOffsetMs
      this.#offsetMs = undefined
      this.#failures = 0
    }
    this.#nowMs = monotonicMs
  }

  /** Notes that the log has delivered an entry of any kind. */
  observeEntry(timeMs: number): void {
    this.#logMs = timeMs
    this.#lastEntryMs = this.#nowMs
  }

  /** Takes the time of an entry at which timers fire. */
  observeStep(timeMs: number, isOwnTick: boolean): void {
    const offsetMs = timeMs - this.#nowMs
    this.#lastStepMs = this.#nowMs
    // Delay in reading can only lower a sample, so the highest one is the best.
    if (this.#offsetMs !== undefined) this.#offsetMs = Math.max(this.#offsetMs, offsetMs)
    if (!isOwnTick || this.#outstanding === undefined) return
    const isEarly = this.#offsetMs !== undefined && timeMs < this.#outstanding.dueMs
    if (isEarly || this.#offsetMs === undefined) this.#offsetMs = offsetMs
    this.#failures = isEarly ? this.#failures + 1 : 0
    this.#outstanding = undefined
  }

  /**
   * Returns the time until the next tick, for work that is due at log time `dueMs`. If it returns 0, the caller
   * must append a tick. `rank` is the voter's index in the roster.
   */
  takeDelayMs(dueMs: number, rank: number): number {
    const delayMs = Math.max(0, this.#nextTickMs(dueMs, rank) - this.#nowMs)
    if (delayMs > 0) return delayMs
    if (this.#outstanding !== undefined) this.#failures++
    const logMs = Math.max(this.#logMs, this.#nowMs + (this.#offsetMs ?? -Infinity))
    this.#outstanding = { dueMs, sentMs: this.#nowMs, logMs }
    return 0
  }

  #nextTickMs(dueMs: number, rank: number): number {
    const backoffOf = (baseMs: number): number => Math.min(baseMs * 2 ** this.#failures, BACKOFF_MS_MAX)
    // While entries arrive, the replica may only be behind, and its tick may be further on in the log.
    if (this.#outstanding !== undefined) {
      const { sentMs, logMs } = this.#outstanding
      return Math.min(
        Math.max(sentMs, this.#lastEntryMs) + backoffOf(LOST_AFTER_MS),
        this.#logMs > logMs + LOST_AFTER_MS ? sentMs + LOST_AFTER_MS_MAX : Infinity,
      )
    }
    if (this.#offsetMs === undefined) return 0
    const earliestMs = this.#lastStepMs + (this.#failures > 0 ? backoffOf(10) : 0)
    return Math.max(dueMs - this.#offsetMs, earliestMs) + rank * STAGGER_MS
  }
}
