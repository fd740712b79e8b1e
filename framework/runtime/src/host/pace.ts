/** Minimum pause between two slices of background work. */
const REST_MS = 1
/**
 * Maximum fraction of the thread's time that background work may use. `SLICE_MS_MAX` limits a single slice.
 */
const SHARE = 1 / 2
const TURN_MS_MAX = 5

/** Schedules the next slice of background work after pending events have been handled. */
export function later(goOn: () => void): void {
  setTimeout(goOn, REST_MS)
}

/**
 * Splits long-running background work into time slices. A slice's length is proportional to the time since
 * the previous one, so the work neither delays an idle replica nor starves on a busy one.
 */
export class Pace {
  #endedMs = performance.now()

  /**
   * Calls `part` repeatedly until the slice is used up or `part` returns true. Returns whether the work is
   * finished.
   */
  turn(part: () => boolean): boolean {
    const startMs = performance.now()
    const untilMs = startMs + Math.min(TURN_MS_MAX, ((startMs - this.#endedMs) * SHARE) / (1 - SHARE))
    let isDone = part()
    while (!isDone && performance.now() < untilMs) isDone = part()
    this.#endedMs = performance.now()
    return isDone
  }
}
