import { NodeKind, type LeafKind } from "./node-kind.ts"
import { withItemAt, SortedTree, type TreeAggregator } from "./sorted-tree.ts"
import type { Dot, VersionVector, WriterId } from "./version.ts"

/**
 * A value in a leaf of a CRDT document, tagged with the dot (writer id and sequence number) of the replicated
 * write that produced the value.
 */
export interface DottedValue extends Dot {
  /**
   * For a counter, the increment. For a flag, the empty string. Otherwise the assigned value's canonical
   * bytes as a Latin-1 string.
   */
  readonly value: bigint | string
  /**
   * Millisecond part of the assignment's hybrid logical clock timestamp; `count` is the logical part. Only
   * last-write-wins nodes use the timestamp.
   */
  readonly ms: number
  readonly count: number
  /**
   * True once this value is compacted, which happens after every replica has received the write, so that no
   * concurrent write can still arrive. A compacted assignment has no timestamp. A compacted counter increment
   * is the sum of its writer's increments up to this one.
   */
  readonly isStable: boolean
}

/**
 * A set of dots, the (writer id, sequence number) pairs that identify replicated writes. For each writer, the
 * set contains all dots up to some sequence number.
 */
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

  /**
   * Returns a leaf in which each value whose dot is in `seen` is replaced by `by(value)`, or dropped if `by`
   * returns undefined. Other values are kept.
   */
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
   * Returns a leaf in which the increment `item` is added directly to its writer's running sum. The
   * individual increment is lost, so use this method only for counters that can never be removed.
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
      if (order === 0) merged.push(pickMoreCompactedValue(a as DottedValue, b as DottedValue)) // order 0 implies both exist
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

const TOTAL: TreeAggregator<DottedValue, bigint> = {
  of: ({ value }) => (typeof value === "bigint" ? value : 0n),
  combine: (values) => values.reduce((a, b) => a + b, 0n),
}

const FIRST_UNSTABLE: TreeAggregator<DottedValue, ReadonlyArray<Dot>> = {
  of: (item) => (item.isStable ? [] : [item]),
  combine: earliestDotPerWriter,
}

/**
 * Merges lists of dots (writer id and sequence number), keeping only each writer's dot with the lowest
 * sequence number.
 */
export function earliestDotPerWriter(lists: ReadonlyArray<ReadonlyArray<Dot>>): ReadonlyArray<Dot> {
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
 * Replaces each writer's stable increments (those that every replica has received) with their sum. The sum
 * keeps the dot (record id) of the last increment. Removing the counter still works: a later removal has seen
 * all the increments and removes the whole sum, and an earlier removal has already deleted the increments
 * that it saw.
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
 * Drops the last-write-wins assignments that lost to a later assignment and that every replica has received.
 * A dropped assignment could never become the winner, because an operation that removes the winner also
 * removes these losers.
 */
function withoutLosers(items: ReadonlyArray<DottedValue>, stable: DotSet): Array<DottedValue> {
  const winner = latestAssignmentOf(items)
  const left = items.filter((item) => item === winner || !stable.has(item))
  const [only] = left
  if (only === undefined || left.length > 1 || only.isStable || !stable.has(only)) return left
  return [withoutTimestamp(only)]
}

/**
 * Returns the compacted form of a last-write-wins assignment that every replica has received: `isStable` is
 * set and the timestamp is zeroed.
 */
export function withoutTimestamp(item: DottedValue): DottedValue {
  return item.isStable ? item : { ...item, ms: 0, count: 0, isStable: true }
}

/**
 * Given two copies of the value that one record wrote, returns the copy that is already compacted
 * (`isStable`). If both are compacted, returns the larger. Two compacted counter sums can differ only if a
 * replica with a restored disk removed the counter. Any deterministic choice is correct in that case.
 */
export function pickMoreCompactedValue(a: DottedValue, b: DottedValue): DottedValue {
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
