import { Kind, type LeafKind } from "./kind.ts"
import { replaced, SortedTree, type Summary } from "./sorted-tree.ts"
import type { Dot, VersionVector, Writer } from "./version.ts"

/** The value that one record wrote to one leaf node, tagged with the record's dot. */
export interface Part extends Dot {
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
export type Seen = Pick<VersionVector, "has">

/** An immutable leaf of a CRDT document. Holds values sorted by the dot of the record that wrote them. */
export class Parts {
  readonly kind: LeafKind
  readonly tree: SortedTree<Part>

  constructor(kind: LeafKind, all: ReadonlyArray<Part> | SortedTree<Part> = []) {
    this.kind = kind
    this.tree = all instanceof SortedTree ? all : SortedTree.of(all)
  }

  get all(): ReadonlyArray<Part> {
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

  get(dot: Dot): Part | undefined {
    return this.tree.get(dot, compareDots)
  }

  /**
   * Removes the values whose dots are in `seen`. No tombstone is needed, because a removal is always applied
   * after the writes that it removes.
   */
  without(seen: Seen): Parts {
    return new Parts(
      this.kind,
      this.all.filter((part) => !seen.has(part)),
    )
  }

  /** Maps each value in `seen` through `by`, and drops the value if `by` returns undefined. */
  replaced(seen: Seen, by: (part: Part) => Part | undefined): Parts {
    return new Parts(
      this.kind,
      this.all.flatMap((part) => (seen.has(part) ? (by(part) ?? []) : part)),
    )
  }

  /** Adds a value, replacing any value with the same dot. */
  with(part: Part): Parts {
    return new Parts(this.kind, this.tree.with<Dot>(part, part, compareDots))
  }

  /**
   * Adds an increment to its writer's running sum, as if it were stable. Only for counters that cannot be
   * removed.
   */
  plus(part: Part): Parts {
    const { all } = this
    const at = all.findIndex(({ writer }) => writer === part.writer)
    const before = all[at]
    if (before === undefined) return this.with(part)
    const { writer, seq, ms, count, isStable } = part // several times faster than a spread
    return new Parts(
      this.kind,
      replaced(all, at, { writer, seq, value: sum(before, part), ms, count, isStable }),
    )
  }

  /**
   * Merges two leaves. Keeps the values that both sides have. A value that only one side has is kept unless
   * the other side has seen its dot, which means that the other side removed it.
   */
  merged(other: Parts, ours: Seen, theirs: Seen): Parts {
    const merged: Array<Part> = []
    const [mine, others] = [this.all, other.all]
    for (let i = 0, j = 0; i < mine.length || j < others.length;) {
      const [a, b] = [mine[i], others[j]]
      const order = a === undefined ? 1 : b === undefined ? -1 : compareDots(a, b)
      if (order <= 0) i++
      if (order >= 0) j++
      if (order === 0) merged.push(furthest(a as Part, b as Part)) // order 0 implies both exist
      else if (a !== undefined && order < 0 && !theirs.has(a)) merged.push(a)
      else if (b !== undefined && order > 0 && !ours.has(b)) merged.push(b)
    }
    return new Parts(this.kind, merged)
  }

  /** Compacts the values that every replica has seen. The visible value does not change. */
  folded(stable: Seen): Parts {
    if (this.kind !== Kind.Counter && this.kind !== Kind.LastWrite) return this
    if (!this.firstUnstable.some((dot) => stable.has(dot))) return this
    return new Parts(this.kind, (this.kind === Kind.Counter ? sumsOf : withoutLosers)(this.all, stable))
  }
}

const TOTAL: Summary<Part, bigint> = {
  of: ({ value }) => (typeof value === "bigint" ? value : 0n),
  combine: (values) => values.reduce((a, b) => a + b, 0n),
}

const FIRST_UNSTABLE: Summary<Part, ReadonlyArray<Dot>> = {
  of: (part) => (part.isStable ? [] : [part]),
  combine: earliest,
}

/** The earliest dot of each writer. */
export function earliest(lists: ReadonlyArray<ReadonlyArray<Dot>>): ReadonlyArray<Dot> {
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
function sumsOf(parts: ReadonlyArray<Part>, stable: Seen): Array<Part> {
  const folded: Array<Part> = []
  for (const part of parts) {
    const last = folded.at(-1)
    if (!stable.has(part)) folded.push(part)
    else if (last?.writer !== part.writer) folded.push({ ...part, isStable: true })
    else folded[folded.length - 1] = { ...part, value: sum(last, part), isStable: true }
  }
  return folded
}

/**
 * Drops stable assignments that have lost. They can never win again, because any removal of the winner has
 * also seen them.
 */
function withoutLosers(parts: ReadonlyArray<Part>, stable: Seen): Array<Part> {
  const winner = latestOf(parts)
  const left = parts.filter((part) => part === winner || !stable.has(part))
  const [only] = left
  if (only === undefined || left.length > 1 || only.isStable || !stable.has(only)) return left
  return [timeless(only)]
}

/** Marks an assignment as stable and drops its time. */
export function timeless(part: Part): Part {
  return part.isStable ? part : { ...part, ms: 0, count: 0, isStable: true }
}

/**
 * Returns the more compacted of two values with the same dot. Two sums differ only after a removal by a
 * replica with a restored disk. Any deterministic rule works then, so the larger sum wins.
 */
export function furthest(a: Part, b: Part): Part {
  return a.isStable && (!b.isStable || a.value >= b.value) ? a : b
}

/** Returns the winning assignment under last-write-wins. */
export function latestOf(parts: ReadonlyArray<Part>): Part | undefined {
  let latest: Part | undefined
  for (const part of parts) if (latest === undefined || compareTimes(latest, part) < 0) latest = part
  return latest
}

function compareTimes(a: Part, b: Part): number {
  return a.ms - b.ms || a.count - b.count || compareWriters(a.writer, b.writer)
}

function sum(a: Part, b: Part): bigint {
  return (a.value as bigint) + (b.value as bigint) // counter values
}

export function compareDots(a: Dot, b: Dot): number {
  return compareWriters(a.writer, b.writer) || a.seq - b.seq
}

function compareWriters(a: Writer, b: Writer): number {
  return a === b ? 0 : a < b ? -1 : 1
}
