import { SortedTree } from "../sorted-tree.ts"
import type { KeyRange } from "./key.ts"
import type { ScanDirection } from "./page-tree.ts"

/**
 * The runs of a table's stored entries that its buffer has deleted. Each run ends at the next stored key, so no two
 * touch. A key that is set again stays in its run, because the buffer has its value.
 */
export type Gaps = SortedTree<KeyRange>

export const NO_GAPS: Gaps = SortedTree.of([])

/** Adds a stored key, which `nextKey` follows in the pages, and joins the runs on both sides of it. */
export function withGap(gaps: Gaps, key: string, nextKey: string): Gaps {
  const before = gaps.get(key, compare)
  if (before !== undefined && key < before.high) return gaps
  const after = gaps.get(nextKey, compare)
  const joined = { low: before?.low ?? key, high: after?.high ?? nextKey }
  const others = before && after ? gaps.with(nextKey, undefined, compare) : gaps
  return others.with(before ? key : nextKey, joined, compare)
}

/** Returns the parts of a range that lie outside the gaps. */
export function* rangesAround(
  gaps: Gaps,
  range: KeyRange,
  direction: ScanDirection,
): Generator<KeyRange, undefined> {
  let { low, high } = range
  // `between` leaves out a gap that reaches the upper bound.
  const last = gaps.get(high, compare)
  if (last !== undefined) high = last.low
  for (const gap of gaps.between({ low, high }, direction, compare)) {
    const part = direction === "forward" ? { low, high: gap.low } : { low: gap.high, high }
    if (part.low < part.high) yield part
    if (direction === "forward") low = gap.high
    else high = gap.low
  }
  if (low < high) yield { low, high }
}

/** A gap matches each key that it contains or touches. */
function compare({ low, high }: KeyRange, key: string): number {
  return high < key ? -1 : low > key ? 1 : 0
}
