/**
 * Maximum difference, in milliseconds, between the system clock and the wall time derived from the monotonic
 * clock. Beyond this difference, for example after a clock change or a suspend, the offset between the two
 * clocks is recomputed.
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
