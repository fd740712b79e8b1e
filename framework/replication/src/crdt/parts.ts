import { Kind, type LeafKind } from "./kind.ts"
import { replaced, SortedTree, type Summary } from "./sorted-tree.ts"
import type { Dot, VersionVector, Writer } from "./version.ts"

/** What one record has left in one place. */
export interface Part extends Dot {
  /** Of a counter: what was added. Else the canonical bytes of what was assigned, one character each; none of a flag. */
  readonly value: bigint | string
  /** When it was assigned, where the latest one counts. */
  readonly ms: number
  readonly count: number
  /** Every replica has it, so nothing concurrent to it will come: its time no longer matters, and increments before it are a part of it. */
  readonly isStable: boolean
}

/** Tells what somebody has seen: of each writer, all records up to one. */
export type Seen = Pick<VersionVector, "has">

/** An immutable place that holds values: by the dots of the records that made them, in their order. */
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

  /** The value of a counter. */
  get total(): bigint {
    return this.tree.summarize(TOTAL)
  }

  /** The earliest part of each writer that is not folded. */
  get firstUnstable(): ReadonlyArray<Dot> {
    return this.tree.summarize(FIRST_UNSTABLE)
  }

  get(dot: Dot): Part | undefined {
    return this.tree.get(dot, compareDots)
  }

  /** Removes what was seen. No tombstone is needed: a removal is always applied after what it removes. */
  without(seen: Seen): Parts {
    return new Parts(
      this.kind,
      this.all.filter((part) => !seen.has(part)),
    )
  }

  /** Puts another form in place of each part that was seen, or nothing. */
  replaced(seen: Seen, by: (part: Part) => Part | undefined): Parts {
    return new Parts(
      this.kind,
      this.all.flatMap((part) => (seen.has(part) ? (by(part) ?? []) : part)),
    )
  }

  /** What a record leaves here, in place of what it has left here so far. */
  with(part: Part): Parts {
    return new Parts(this.kind, this.tree.with<Dot>(part, part, compareDots))
  }

  /** Adds to what the writer has added so far, as if that were stable: for a counter that nobody can reset. */
  plus(part: Part): Parts {
    const { all } = this
    const at = all.findIndex(({ writer }) => writer === part.writer)
    const before = all[at]
    if (before === undefined) return this.with(part)
    const { writer, seq, ms, count, isStable } = part // a spread takes several times as long
    return new Parts(
      this.kind,
      replaced(all, at, { writer, seq, value: sum(before, part), ms, count, isStable }),
    )
  }

  /** What both sides have; and what one has, if the other has not seen it: else it was removed there. */
  merged(other: Parts, ours: Seen, theirs: Seen): Parts {
    const merged: Array<Part> = []
    const [mine, others] = [this.all, other.all]
    for (let i = 0, j = 0; i < mine.length || j < others.length;) {
      const [a, b] = [mine[i], others[j]]
      const order = a === undefined ? 1 : b === undefined ? -1 : compareDots(a, b)
      if (order <= 0) i++
      if (order >= 0) j++
      if (order === 0) merged.push(furthest(a as Part, b as Part)) // both are there where they are equal
      else if (a !== undefined && order < 0 && !theirs.has(a)) merged.push(a)
      else if (b !== undefined && order > 0 && !ours.has(b)) merged.push(b)
    }
    return new Parts(this.kind, merged)
  }

  /** Forgets what only told apart what every replica has seen. The value stays. */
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
 * The increments of one writer that are stable become one, with the dot of the last of them. A reset that comes later has seen them all, so it
 * finds this one; and one that came before has left none of those that it saw.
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

/** An assignment that has lost never counts again: who removes the one that won has seen it, too, once it is stable. */
function withoutLosers(parts: ReadonlyArray<Part>, stable: Seen): Array<Part> {
  const winner = latestOf(parts)
  const left = parts.filter((part) => part === winner || !stable.has(part))
  const [only] = left
  if (only === undefined || left.length > 1 || only.isStable || !stable.has(only)) return left
  return [timeless(only)]
}

/** An assignment whose time no longer matters. */
export function timeless(part: Part): Part {
  return part.isStable ? part : { ...part, ms: 0, count: 0, isStable: true }
}

/** Of two forms of one part, the folded one. Two sums differ only after a removal by a restored disk: then any rule will do that is the same everywhere. */
export function furthest(a: Part, b: Part): Part {
  return a.isStable && (!b.isStable || a.value >= b.value) ? a : b
}

/** The one that counts, where the latest does. */
export function latestOf(parts: ReadonlyArray<Part>): Part | undefined {
  let latest: Part | undefined
  for (const part of parts) if (latest === undefined || compareTimes(latest, part) < 0) latest = part
  return latest
}

function compareTimes(a: Part, b: Part): number {
  return a.ms - b.ms || a.count - b.count || compareWriters(a.writer, b.writer)
}

function sum(a: Part, b: Part): bigint {
  return (a.value as bigint) + (b.value as bigint) // both are of one counter
}

export function compareDots(a: Dot, b: Dot): number {
  return compareWriters(a.writer, b.writer) || a.seq - b.seq
}

function compareWriters(a: Writer, b: Writer): number {
  return a === b ? 0 : a < b ? -1 : 1
}
