import { NodeKind, type LeafKind } from "./node-kind.ts"
import { withItemAt, SortedTree, type TreeSummary } from "./sorted-tree.ts"
import type { Dot, VersionVector, WriterId } from "./version.ts"

/** The value that one record wrote to one leaf node, tagged with the record's dot. */
export interface DottedValue extends Dot {
  /**
   * For a counter, the increment. For a flag, the empty string. Otherwise the assigned value's canonical
   * bytes as a Latin-1 string.
   */
  readonly value: bigint | string
  /**
   * Time of the assignment on the hybrid logical clock, together with `count`. Only last-write-wins nodes use
   * it.
   */
  readonly ms: number
  readonly count: number
  /**
   * True once every replica has the record, so no concurrent write can arrive. A stable assignment needs no
   * time, and a stable increment includes its writer's earlier increments.
   */
  readonly isStable: boolean
}

/** A set of observed dots: for each writer, all records up to some sequence number. */
export type DotSet = Pick<VersionVector, "has">

/** An immutable leaf of a CRDT document. Holds values sorted by the dot of the record that wrote them. */
export class LeafNode {
  readonly kind: LeafKind
  readonly tree: SortedTree<DottedValue>

  constructor(kind: LeafKind, all: ReadonlyArray<DottedValue> | SortedTree<DottedValue> = []) {
    this.kind = kind
    this.tree = all instanceof SortedTree ? all : SortedTree.of(all)
  }

  get all(): ReadonlyArray<DottedValue> {
    return this.tree.all
  }

  get isEmpty(): boolean {
    return this.tree.isEmpty
  }

  /** The sum of a counter's increments. */
  get total(): bigint {
    return this.tree.summarize(TOTAL)
  }

  /** For each writer, the dot of the earliest value that is not yet compacted. */
  get firstUnstable(): ReadonlyArray<Dot> {
    return this.tree.summarize(FIRST_UNSTABLE)
  }

  get(dot: Dot): DottedValue | undefined {
    return this.tree.get(dot, compareDots)
  }

  /**
   * Removes the values whose dots are in `seen`. No tombstone is needed, because a removal is always applied
   * after the writes that it removes.
   */
  without(seen: DotSet): LeafNode {
    return new LeafNode(
      this.kind,
      this.all.filter((item) => !seen.has(item)),
    )
  }

  /** Maps each value in `seen` through `by`, and drops the value if `by` returns undefined. */
  replaced(seen: DotSet, by: (item: DottedValue) => DottedValue | undefined): LeafNode {
    return new LeafNode(
      this.kind,
      this.all.flatMap((item) => (seen.has(item) ? (by(item) ?? []) : item)),
    )
  }

  /** Adds a value, replacing any value with the same dot. */
  with(item: DottedValue): LeafNode {
    return new LeafNode(this.kind, this.tree.with<Dot>(item, item, compareDots))
  }

  /**
   * Adds an increment to its writer's running sum, as if it were stable. Only for counters that cannot be
   * removed.
   */
  plus(item: DottedValue): LeafNode {
    const { all } = this
    const at = all.findIndex(({ writer }) => writer === item.writer)
    const before = all[at]
    if (before === undefined) return this.with(item)
    const { writer, seq, ms, count, isStable } = item // several times faster than a spread
    return new LeafNode(
      this.kind,
      withItemAt(all, at, { writer, seq, value: sum(before, item), ms, count, isStable }),
    )
  }

  /**
   * Merges two leaves. Keeps the values that both sides have. A value that only one side has is kept unless
   * the other side has seen its dot, which means that the other side removed it.
   */
  merged(other: LeafNode, ours: DotSet, theirs: DotSet): LeafNode {
    const merged: Array<DottedValue> = []
    const [mine, others] = [this.all, other.all]
    for (let i = 0, j = 0; i < mine.length || j < others.length;) {
      const [a, b] = [mine[i], others[j]]
      const order = a === undefined ? 1 : b === undefined ? -1 : compareDots(a, b)
      if (order <= 0) i++
      if (order >= 0) j++
      if (order === 0) merged.push(moreCompacted(a as DottedValue, b as DottedValue)) // order 0 implies both exist
      else if (a !== undefined && order < 0 && !theirs.has(a)) merged.push(a)
      else if (b !== undefined && order > 0 && !ours.has(b)) merged.push(b)
    }
    return new LeafNode(this.kind, merged)
  }

  /** Compacts the values that every replica has seen. The visible value does not change. */
  compacted(stable: DotSet): LeafNode {
    if (this.kind !== NodeKind.Counter && this.kind !== NodeKind.LastWrite) return this
    if (!this.firstUnstable.some((dot) => stable.has(dot))) return this
    return new LeafNode(
      this.kind,
      (this.kind === NodeKind.Counter ? sumStableIncrements : withoutLosers)(this.all, stable),
    )
  }
}

const TOTAL: TreeSummary<DottedValue, bigint> = {
  of: ({ value }) => (typeof value === "bigint" ? value : 0n),
  combine: (values) => values.reduce((a, b) => a + b, 0n),
}

const FIRST_UNSTABLE: TreeSummary<DottedValue, ReadonlyArray<Dot>> = {
  of: (item) => (item.isStable ? [] : [item]),
  combine: earliestPerWriter,
}

/** The earliest dot of each writer. */
export function earliestPerWriter(lists: ReadonlyArray<ReadonlyArray<Dot>>): ReadonlyArray<Dot> {
  const found: Array<Dot> = []
  for (const dots of lists)
    for (const dot of dots) {
      const at = found.findIndex(({ writer }) => writer === dot.writer)
      if (at < 0) found.push(dot)
      else if (dot.seq < (found[at]?.seq ?? 0)) found[at] = dot
    }
  return found
}

/**
 * Sums each writer's stable increments into one value with the last increment's dot. This is safe for
 * removals: a later removal has seen all the increments and so removes the sum, and an earlier one has
 * already removed those it saw.
 */
function sumStableIncrements(items: ReadonlyArray<DottedValue>, stable: DotSet): Array<DottedValue> {
  const compacted: Array<DottedValue> = []
  for (const item of items) {
    const last = compacted.at(-1)
    if (!stable.has(item)) compacted.push(item)
    else if (last?.writer !== item.writer) compacted.push({ ...item, isStable: true })
    else compacted[compacted.length - 1] = { ...item, value: sum(last, item), isStable: true }
  }
  return compacted
}

/**
 * Drops stable assignments that have lost. They can never win again, because any removal of the winner has
 * also seen them.
 */
function withoutLosers(items: ReadonlyArray<DottedValue>, stable: DotSet): Array<DottedValue> {
  const winner = latestAssignmentOf(items)
  const left = items.filter((item) => item === winner || !stable.has(item))
  const [only] = left
  if (only === undefined || left.length > 1 || only.isStable || !stable.has(only)) return left
  return [withoutTimestamp(only)]
}

/** Marks an assignment as stable and drops its time. */
export function withoutTimestamp(item: DottedValue): DottedValue {
  return item.isStable ? item : { ...item, ms: 0, count: 0, isStable: true }
}

/**
 * Returns the more compacted of two values with the same dot. Two sums differ only after a removal by a
 * replica with a restored disk. Any deterministic rule works then, so the larger sum wins.
 */
export function moreCompacted(a: DottedValue, b: DottedValue): DottedValue {
  return a.isStable && (!b.isStable || a.value >= b.value) ? a : b
}

/** Returns the winning assignment under last-write-wins. */
export function latestAssignmentOf(items: ReadonlyArray<DottedValue>): DottedValue | undefined {
  let latest: DottedValue | undefined
  for (const item of items) if (latest === undefined || compareTimes(latest, item) < 0) latest = item
  return latest
}

function compareTimes(a: DottedValue, b: DottedValue): number {
  return a.ms - b.ms || a.count - b.count || compareWriters(a.writer, b.writer)
}

function sum(a: DottedValue, b: DottedValue): bigint {
  return (a.value as bigint) + (b.value as bigint) // counter values
}

export function compareDots(a: Dot, b: Dot): number {
  return compareWriters(a.writer, b.writer) || a.seq - b.seq
}

function compareWriters(a: WriterId, b: WriterId): number {
  return a === b ? 0 : a < b ? -1 : 1
}
