/**
 * Span timestamps are the monotonic clock plus an offset. If they drift from the system clock by more than
 * this many milliseconds, the offset is recomputed. Such drift occurs, for example, after a clock change or a
 * suspend.
 */
const DRIFT_MS_MAX = 2

let originMs = performance.timeOrigin

/**
 * Converts a `performance.now()` reading to Unix epoch milliseconds, preserving the intervals between
 * readings.
 */
export function toWallClockMs(monotonicMs: number): number {
  const driftMs = Date.now() - (originMs + performance.now())
  if (Math.abs(driftMs) > DRIFT_MS_MAX) originMs += driftMs
  return originMs + monotonicMs
}
