import { NodeKind } from "./node-kind.ts"
import {
  earliestDotPerWriter,
  pickMoreCompactedValue,
  type DottedValue,
  LeafNode,
  type DotSet,
  compactLastWriteWinsAssignment,
} from "./leaf-node.ts"
import { type NodeEntry, MapNode } from "./map-node.ts"
import type { TreeAggregator } from "./sorted-tree.ts"
import type { Dot } from "./version.ts"

// Compaction as a replicated operation: one replica plans it and all replicas apply it. A replica with a
// restored disk may write without having seen the stable records, so independent compactions would differ
// depending on whether that write had arrived. A plan commutes with every other operation, because it only
// removes values or replaces them with a more compacted form.

/**
 * A cached summary of a subtree, which lets compaction skip subtrees with nothing to compact. For each
 * writer, the summary holds the id (dot) of the earliest write in the subtree that is a candidate for
 * compaction. Compaction enters the subtree only if every replica has received one of those writes.
 */
type Index = TreeAggregator<NodeEntry, ReadonlyArray<Dot>>

function indexOf(dotsOf: (node: LeafNode) => ReadonlyArray<Dot>): Index {
  const index: Index = {
    of: ([, node]) => (node instanceof MapNode ? node.tree.summarize(index) : dotsOf(node)),
    combine: earliestDotPerWriter,
  }
  return index
}

const UNSTABLE_INCREMENTS = indexOf((node) => (node.kind === NodeKind.Counter ? node.firstUnstable : []))
const UNSTABLE_ASSIGNMENTS = indexOf((node) => (node.kind === NodeKind.LastWrite ? node.firstUnstable : []))
const NEEDS_PLAN = indexOf((node) => {
  if (node.kind === NodeKind.LastWrite) return node.all.length > 1 ? node.all : []
  if (node.kind !== NodeKind.Counter) return []
  return node.all.filter((item, i, all) => i > 0 && all[i - 1]?.writer === item.writer)
})

function compactableEntries(places: MapNode, index: Index, stable: DotSet): ReadonlyArray<NodeEntry> {
  return places.tree.select(index, (dots) => dots.some((dot) => stable.has(dot)))
}

export function compactCounters(places: MapNode, stable: DotSet): MapNode {
  let compacted = places
  for (const [name, node] of compactableEntries(places, UNSTABLE_INCREMENTS, stable))
    compacted = compacted.with(
      name,
      node instanceof MapNode ? compactCounters(node, stable) : node.compacted(stable),
    )
  return compacted
}

/**
 * Builds a compaction plan for the tree `places`. `stable` is the set of writes that every replica has
 * received. The plan is a tree that holds the values of those writes in compacted form. The plan covers only
 * the nodes in which compaction combines several values, because a replica can compact a single value without
 * a plan.
 */
export function planCompaction(places: MapNode, stable: DotSet): MapNode {
  let plan = MapNode.EMPTY
  for (const [name, node] of compactableEntries(places, NEEDS_PLAN, stable))
    plan = plan.with(name, node instanceof MapNode ? planCompaction(node, stable) : planLeaf(node, stable))
  return plan
}

function planLeaf(node: LeafNode, stable: DotSet): LeafNode | undefined {
  const compacted = node.compacted(stable)
  if (node.kind === NodeKind.LastWrite) return compacted
  if (compacted.all.length === node.all.length) return undefined
  return compacted.without({ has: (item) => !stable.has(item) })
}

/**
 * Returns the tree `places` compacted according to `plan`, which `planCompaction` built, possibly on another
 * replica. The caller must first apply every write that the planning replica had received.
 */
export function applyCompaction(places: MapNode, stable: DotSet, plan: MapNode): MapNode {
  let compacted = places
  for (const name of new Map([
    ...plan.entries(),
    ...compactableEntries(places, UNSTABLE_ASSIGNMENTS, stable),
  ]).keys()) {
    const [node, planned] = [places.get(name), plan.get(name)]
    const next =
      node instanceof MapNode
        ? applyCompaction(node, stable, planned instanceof MapNode ? planned : MapNode.EMPTY)
        : // An assignment that is not in the plan was the only one the planner had.
          node?.replaced(
            stable,
            planned instanceof LeafNode ? (item) => asPlanned(item, planned) : compactLastWriteWinsAssignment,
          )
    compacted = compacted.with(name, next)
  }
  return compacted
}

function asPlanned(item: DottedValue, planned: LeafNode): DottedValue | undefined {
  const same = planned.get(item)
  return same && pickMoreCompactedValue(item, same)
}
