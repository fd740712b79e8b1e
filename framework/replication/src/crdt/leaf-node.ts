import { NodeKind, type LeafKind } from "./node-kind.ts"
import { withItemAt, SortedTree, type TreeAggregator } from "@lockstep/core"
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
   * True once this value is pruned. A value is pruned only after every replica has received its write,
   * because no concurrent write can arrive after that. Pruning removes the timestamp from an assignment.
   * In a counter, a pruned value is the sum of all increments by the same writer up to this write.
   */
  readonly isStable: boolean
}

/**
 * A set of dots, the (writer id, sequence number) pairs that identify replicated writes. For each writer, the
 * set contains all dots up to some sequence number.
 */
export type DotSet = Pick<VersionVector, "has">

/**
 * An immutable leaf of a CRDT document. The leaf holds values, sorted by the id (dot) of the write that
 * produced each value.
 */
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

  /** For each writer, the write id (dot) of the earliest value in this leaf that is not yet pruned. */
  get firstUnstable(): ReadonlyArray<Dot> {
    return this.tree.summarize(FIRST_UNSTABLE)
  }

  get(dot: Dot): DottedValue | undefined {
    return this.tree.get(dot, compareDots)
  }

  /**
   * Returns a leaf without the values that were produced by the writes in `seen`. No tombstone is needed,
   * because a replica always applies a write before any removal of that write.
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
   * Merges this leaf with `other`, a leaf from another replica. `ours` and `theirs` are the sets of writes
   * that the two replicas have seen. A value that is in both leaves is kept. A value that is in only one leaf
   * is dropped if the other replica has seen the value's write, because that replica must have removed the
   * value. Otherwise the value is kept.
   */
  merged(other: LeafNode, ours: DotSet, theirs: DotSet): LeafNode {
    const merged: Array<DottedValue> = []
    const [mine, others] = [this.all, other.all]
    for (let i = 0, j = 0; i < mine.length || j < others.length;) {
      const [a, b] = [mine[i], others[j]]
      const order = a === undefined ? 1 : b === undefined ? -1 : compareDots(a, b)
      if (order <= 0) i++
      if (order >= 0) j++
      if (order === 0) merged.push(pickMorePrunedValue(a as DottedValue, b as DottedValue)) // order 0 implies both exist
      else if (a !== undefined && order < 0 && !theirs.has(a)) merged.push(a)
      else if (b !== undefined && order > 0 && !ours.has(b)) merged.push(b)
    }
    return new LeafNode(this.kind, merged)
  }

  /** Prunes the values that every replica has seen. The visible value does not change. */
  pruned(stable: DotSet): LeafNode {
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
 * Replaces each writer's increments in `stable` with their sum. `stable` is the set of writes that every
 * replica has received. The sum keeps the write id (dot) of the last increment.
 *
 * Removal of the counter still works. A removal made after this pruning has seen all the summed
 * increments, so it removes the whole sum. A removal made earlier has already deleted the increments that it
 * saw.
 */
function sumStableIncrements(items: ReadonlyArray<DottedValue>, stable: DotSet): Array<DottedValue> {
  const pruned: Array<DottedValue> = []
  for (const item of items) {
    const last = pruned.at(-1)
    if (!stable.has(item)) pruned.push(item)
    else if (last?.writer !== item.writer) pruned.push({ ...item, isStable: true })
    else pruned[pruned.length - 1] = { ...item, value: sum(last, item), isStable: true }
  }
  return pruned
}

/**
 * Drops each last-write-wins assignment that has lost to a later assignment, provided that every replica has
 * received the losing assignment. A dropped assignment could never become the winner again, because any
 * operation that removes the winner also removes that assignment.
 */
function withoutLosers(items: ReadonlyArray<DottedValue>, stable: DotSet): Array<DottedValue> {
  const winner = latestAssignmentOf(items)
  const left = items.filter((item) => item === winner || !stable.has(item))
  const [only] = left
  if (only === undefined || left.length > 1 || only.isStable || !stable.has(only)) return left
  return [pruneLastWriteWinsAssignment(only)]
}

/**
 * Returns the pruned form of a last-write-wins assignment that every replica has received: `isStable` is
 * set and the timestamp is zeroed.
 */
export function pruneLastWriteWinsAssignment(item: DottedValue): DottedValue {
  return item.isStable ? item : { ...item, ms: 0, count: 0, isStable: true }
}

/**
 * Chooses between two copies of the same written value, and prefers the copy that is already pruned
 * (`isStable`). If both copies are pruned, returns the copy with the larger value.
 *
 * Two pruned copies can differ only in one case: they are counter sums, and a replica whose disk was
 * restored to an older state has removed the counter. Any deterministic choice is correct in that case.
 */
export function pickMorePrunedValue(a: DottedValue, b: DottedValue): DottedValue {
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
