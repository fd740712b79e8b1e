/** Minimum pause between two slices of background work. */
const SLICE_GAP_MS = 1

/** The thread's time that background work may use: in all, and in a single slice. */
export interface SliceLimits {
  readonly shareMax: number
  readonly sliceMsMax: number
}

const UNOBTRUSIVE: SliceLimits = { shareMax: 1 / 2, sliceMsMax: 5 }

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
  readonly #limits: SliceLimits
  #endedMs = performance.now()

  constructor(limits = UNOBTRUSIVE) {
    this.#limits = limits
  }

  /**
   * Calls `part` repeatedly until the slice is used up or `part` returns true. Returns whether the work is
   * finished.
   */
  runSlice(part: () => boolean): boolean {
    const [startMs, { shareMax, sliceMsMax }] = [performance.now(), this.#limits]
    const untilMs = startMs + Math.min(sliceMsMax, ((startMs - this.#endedMs) * shareMax) / (1 - shareMax))
    let isDone = part()
    while (!isDone && performance.now() < untilMs) isDone = part()
    this.#endedMs = performance.now()
    return isDone
  }
}

/** Long-running work, which yields wherever it may be interrupted. */
export type Interruptible<Result> = Generator<void, Result>

/** Runs work in time slices. Abandons it, and returns undefined, if `mayContinue` returns false before a slice. */
export async function runInSlices<Result>(
  work: Interruptible<Result>,
  limits: SliceLimits,
  mayContinue: () => boolean,
): Promise<Result | undefined> {
  const slicer = new TimeSlicer(limits)
  let step: IteratorResult<void, Result> | undefined
  while (mayContinue()) {
    slicer.runSlice(() => (step = work.next()).done === true)
    if (step?.done === true) return step.value
    await new Promise<void>(scheduleNextSlice)
  }
  return undefined
}

export function runAtOnce<Result>(work: Interruptible<Result>): Result {
  let step = work.next()
  while (step.done !== true) step = work.next()
  return step.value
}
