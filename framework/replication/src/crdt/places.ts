import type { Canonical } from "@lockstep/core"
import { Kind } from "./kind.ts"
import { Parts, type Seen } from "./parts.ts"
import { SortedTree, type Summary } from "./sorted-tree.ts"
import { valueOf } from "./text.ts"

/** What stands in a place: values, or other places. */
export type Place = Parts | Places

/**
 * The name of a place among its siblings: its kind, and the canonical bytes of its key, one character each. So the order of names is that of their bytes.
 */
export type PlaceName = string

export function placeName(kind: Kind, key: string): PlaceName {
  return String.fromCharCode(kind) + key
}

export function kindOf(name: PlaceName): Kind {
  return name.charCodeAt(0) as Kind // names are made of one
}

export function keyOf(name: PlaceName): Canonical {
  return valueOf(name.slice(1))
}

export type Entry = readonly [PlaceName, Place]

/** Immutable places by their names. None of them is empty. */
export class Places {
  static readonly EMPTY: Places = Places.of([])
  readonly tree: SortedTree<Entry>

  private constructor(tree: SortedTree<Entry>) {
    this.tree = tree
  }

  static of(sorted: ReadonlyArray<Entry>): Places {
    return new Places(SortedTree.of(sorted.filter(([, place]) => !place.isEmpty)))
  }

  get isEmpty(): boolean {
    return this.tree.isEmpty
  }

  count(kind: Kind): number {
    return this.tree.summarize((COUNTS[kind] ??= countOf(kind)))
  }

  get(name: PlaceName): Place | undefined {
    return this.tree.get(name, compareName)?.[1]
  }

  /** The place, or an empty one of its kind. */
  at(name: PlaceName): Place {
    const kind = kindOf(name)
    return this.get(name) ?? (kind === Kind.Map ? Places.EMPTY : new Parts(kind))
  }

  /** In the order of their names, which is the same on all replicas. */
  entries(): ReadonlyArray<Entry> {
    return this.tree.all
  }

  /** Adds or replaces a place. An empty one is removed. */
  with(name: PlaceName, place: Place | undefined): Places {
    return new Places(this.tree.with(name, place?.isEmpty === false ? [name, place] : undefined, compareName))
  }

  without(seen: Seen): Places {
    return Places.of(this.entries().map(([name, place]) => [name, place.without(seen)]))
  }

  merged(other: Places, ours: Seen, theirs: Seen): Places {
    if (other === this) return this
    const names = new Set([...this.entries(), ...other.entries()].map(([name]) => name))
    return Places.of(
      [...names].toSorted().map((name) => {
        const their = other.at(name) as Places & Parts // of the same kind as ours, which is in the name
        return [name, this.at(name).merged(their, ours, theirs)]
      }),
    )
  }

  folded(stable: Seen): Places {
    return Places.of(this.entries().map(([name, place]) => [name, place.folded(stable)]))
  }
}

function compareName(entry: Entry, name: PlaceName): number {
  return entry[0] === name ? 0 : entry[0] < name ? -1 : 1
}

const COUNTS: Partial<Record<Kind, Summary<Entry, number>>> = {}

function countOf(kind: Kind): Summary<Entry, number> {
  return {
    of: ([name]) => (kindOf(name) === kind ? 1 : 0),
    combine: (counts) => counts.reduce((a, b) => a + b, 0),
  }
}
