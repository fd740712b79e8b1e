import type { Canonical } from "@lockstep/core"
import { Kind } from "./kind.ts"
import { Parts, type Seen } from "./parts.ts"
import { SortedTree, type Summary } from "./sorted-tree.ts"
import { valueOf } from "./text.ts"

/** A node of a CRDT document: a leaf that holds values, or a map of child nodes. */
export type Place = Parts | Places

/**
 * A node's name within its parent: the kind byte followed by the key's canonical bytes, as a Latin-1 string.
 * Names therefore sort in byte order.
 */
export type PlaceName = string

export function placeName(kind: Kind, key: string): PlaceName {
  return String.fromCharCode(kind) + key
}

export function kindOf(name: PlaceName): Kind {
  return name.charCodeAt(0) as Kind // names start with a kind
}

export function keyOf(name: PlaceName): Canonical {
  return valueOf(name.slice(1))
}

export type Entry = readonly [PlaceName, Place]

/** An immutable inner node of a CRDT document: child nodes by name. Empty children are never stored. */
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

  /** Returns the named child, or an empty node of its kind if there is none. */
  at(name: PlaceName): Place {
    const kind = kindOf(name)
    return this.get(name) ?? (kind === Kind.Map ? Places.EMPTY : new Parts(kind))
  }

  /** Returns the children sorted by name, so in the same order on every replica. */
  entries(): ReadonlyArray<Entry> {
    return this.tree.all
  }

  /** Adds or replaces a child. An empty or undefined node removes the child. */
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
        const their = other.at(name) as Places & Parts // same name, so same kind as ours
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
