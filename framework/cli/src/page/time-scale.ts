/**
 * Returns a function that places each of these times on an axis from 0 to 1. The distance between two neighbours
 * grows with the logarithm of the time between them, so a month beside a millisecond leaves both visible.
 */
export function timeScaleOf(timesMs: ReadonlyArray<number>): (timeMs: number) => number {
  const positions = new Map<number, number>()
  let [length, previousMs]: [number, number | undefined] = [0, undefined]
  for (const timeMs of timesMs.toSorted((a, b) => a - b)) {
    length += Math.log(1 + timeMs - (previousMs ?? timeMs))
    positions.set(timeMs, length)
    previousMs = timeMs
  }
  return (timeMs) => (positions.get(timeMs) ?? 0) / (length || 1)
}
