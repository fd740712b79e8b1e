/** A period of time. */
export interface Period {
  readonly startedMs: number
  readonly endedMs: number
}

/** The place of a period on an axis from 0 to 1. */
export interface Extent {
  readonly from: number
  readonly to: number
}

/** The length of a period that takes no time. A gap of 1 ms has the length 0.69, and a month 21.7. */
const INSTANT_LENGTH = 0.4

/**
 * Places periods, which are in the order of their starts, on one axis. The distance between two neighbouring times
 * grows with the logarithm of their gap, so a month beside a millisecond leaves both visible. Periods that take no
 * time follow each other.
 */
export function placePeriods(periods: ReadonlyArray<Period>): ReadonlyArray<Extent> {
  const items = periods.map((period) => ({ ...period, from: 0, to: 0 }))
  // The sort is stable, so the ends at one time precede the starts.
  const edges = [
    ...items.filter((item) => item.endedMs > item.startedMs).map((item) => ({ item, timeMs: item.endedMs })),
    ...items.map((item) => ({ item, timeMs: item.startedMs })),
  ].toSorted((a, b) => a.timeMs - b.timeMs)
  let [length, previousMs] = [0, edges[0]?.timeMs ?? 0]
  for (const { item, timeMs } of edges) {
    length += Math.log(1 + timeMs - previousMs)
    previousMs = timeMs
    if (timeMs === item.startedMs) item.from = length
    if (item.endedMs <= item.startedMs) length += INSTANT_LENGTH
    item.to = length
  }
  return items.map(({ from, to }) => ({ from: from / length, to: to / length }))
}
