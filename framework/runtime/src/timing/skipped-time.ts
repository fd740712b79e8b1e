/**
 * The periods that a test has skipped. A run that ends within one is retained from the period's end, or else a test
 * that skips a month could not read the result of a run that took a week.
 */
export class SkippedTime {
  readonly #periods: Array<{ readonly fromMs: number; readonly toMs: number }> = []

  /** Call this before the time moves, so that it changes nothing that a faster replica has already decided. */
  add(fromMs: number, toMs: number): void {
    this.#periods.push({ fromMs, toMs })
  }

  readonly retainedFromMs = (endedMs: number): number =>
    this.#periods.reduce((ms, { fromMs, toMs }) => (fromMs <= ms && ms < toMs ? toMs : ms), endedMs)
}
