import { type CanonicalValue, SortedTree, type TreeAggregator } from "@lockstep/core"
import { NodeKind } from "./node-kind.ts"
import { LeafNode, type DotSet } from "./leaf-node.ts"
import { fromByteString } from "./byte-string.ts"

/** A node of a CRDT document: a leaf that holds values, or a map of child nodes. */
export type CrdtNode = LeafNode | MapNode

/**
 * A node's name within its parent: the kind byte followed by the key's canonical bytes, as a Latin-1 string.
 * Names therefore sort in byte order.
 */
export type NodeName = string

export function nodeName(kind: NodeKind, key: string): NodeName {
  return String.fromCharCode(kind) + key
}

export function nodeKindOf(name: NodeName): NodeKind {
  return name.charCodeAt(0) as NodeKind // names start with a kind
}

export function nodeKeyOf(name: NodeName): CanonicalValue {
  return fromByteString(name.slice(1))
}

export type NodeEntry = readonly [NodeName, CrdtNode]

/** An immutable inner node of a CRDT document: child nodes by name. Empty children are never stored. */
export class MapNode {
  static readonly EMPTY: MapNode = MapNode.of([])
  readonly tree: SortedTree<NodeEntry>

  private constructor(tree: SortedTree<NodeEntry>) {
    this.tree = tree
  }

  static of(sorted: ReadonlyArray<NodeEntry>): MapNode {
    return new MapNode(SortedTree.of(sorted.filter(([, node]) => !node.isEmpty)))
  }

  get isEmpty(): boolean {
    return this.tree.isEmpty
  }

  count(kind: NodeKind): number {
    return this.tree.summarize((COUNTS[kind] ??= countOf(kind)))
  }

  get(name: NodeName): CrdtNode | undefined {
    return this.tree.get(name, compareName)?.[1]
  }

  /** Returns the named child, or an empty node of its kind if there is none. */
  at(name: NodeName): CrdtNode {
    const kind = nodeKindOf(name)
    return this.get(name) ?? (kind === NodeKind.Map ? MapNode.EMPTY : new LeafNode(kind))
  }

  /** Returns the children sorted by name, so in the same order on every replica. */
  entries(): ReadonlyArray<NodeEntry> {
    return this.tree.all
  }

  /** Adds or replaces a child. An empty or undefined node removes the child. */
  with(name: NodeName, node: CrdtNode | undefined): MapNode {
    return new MapNode(this.tree.with(name, node?.isEmpty === false ? [name, node] : undefined, compareName))
  }

  without(seen: DotSet): MapNode {
    return MapNode.of(this.entries().map(([name, node]) => [name, node.without(seen)]))
  }

  merged(other: MapNode, ours: DotSet, theirs: DotSet): MapNode {
    if (other === this) return this
    const names = new Set([...this.entries(), ...other.entries()].map(([name]) => name))
    return MapNode.of(
      [...names].toSorted().map((name) => {
        const their = other.at(name) as MapNode & LeafNode // same name, so same kind as ours
        return [name, this.at(name).merged(their, ours, theirs)]
      }),
    )
  }

  pruned(stable: DotSet): MapNode {
    return MapNode.of(this.entries().map(([name, node]) => [name, node.pruned(stable)]))
  }
}

function compareName(entry: NodeEntry, name: NodeName): number {
  return entry[0] === name ? 0 : entry[0] < name ? -1 : 1
}

const COUNTS: Partial<Record<NodeKind, TreeAggregator<NodeEntry, number>>> = {}

function countOf(kind: NodeKind): TreeAggregator<NodeEntry, number> {
  return {
    of: ([name]) => (nodeKindOf(name) === kind ? 1 : 0),
    combine: (counts) => counts.reduce((a, b) => a + b, 0),
  }
}
