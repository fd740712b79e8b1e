/** Minimum pause between two slices of background work. */
const SLICE_GAP_MS = 1
/**
 * Maximum fraction of the thread's time that background work may use. `SLICE_MS_MAX` limits a single slice.
 */
const TIME_SHARE_MAX = 1 / 2
const SLICE_MS_MAX = 5

/** Schedules the next slice of background work after pending events have been handled. */
export function scheduleNextSlice(resume: () => void): void {
  setTimeout(resume, SLICE_GAP_MS)
}

/**
 * Splits long-running background work into time slices. Each slice's length is proportional to the time since
 * the previous slice ended. An idle replica therefore runs short slices and stays responsive, while a busy
 * replica runs longer slices so that the work still progresses.
 */
export class TimeSlicer {
  #endedMs = performance.now()

  /**
   * Calls `part` repeatedly until the slice is used up or `part` returns true. Returns whether the work is
   * finished.
   */
  runSlice(part: () => boolean): boolean {
    const startMs = performance.now()
    const untilMs =
      startMs + Math.min(SLICE_MS_MAX, ((startMs - this.#endedMs) * TIME_SHARE_MAX) / (1 - TIME_SHARE_MAX))
    let isDone = part()
    while (!isDone && performance.now() < untilMs) isDone = part()
    this.#endedMs = performance.now()
    return isDone
  }
}
