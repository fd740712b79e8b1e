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
  // The process may pause between any two readings, so they only give bounds for the origin.
  const [beforeMs, wallMs, afterMs] = [performance.now(), Date.now(), performance.now()]
  const nearestMs = Math.min(Math.max(originMs, wallMs - afterMs), wallMs - beforeMs)
  if (Math.abs(nearestMs - originMs) > DRIFT_MS_MAX) originMs = nearestMs
  return Math.round((originMs + monotonicMs) * 1000) / 1000 // Zipkin refuses a fraction of a microsecond
}
