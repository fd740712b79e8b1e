import { NodeKind } from "./node-kind.ts"
import {
  earliestDotPerWriter,
  pickMorePrunedValue,
  type DottedValue,
  LeafNode,
  type DotSet,
  pruneLastWriteWinsAssignment,
} from "./leaf-node.ts"
import { type NodeEntry, MapNode } from "./map-node.ts"
import type { TreeAggregator } from "@lockstep/core"
import type { Dot } from "./version.ts"

// Pruning as a replicated operation: one replica plans it and all replicas apply it. A replica with a
// restored disk may write without having seen the stable records, so independent prunings would differ
// depending on whether that write had arrived. A plan commutes with every other operation, because it only
// removes values or replaces them with a more pruned form.

/**
 * A cached summary of a subtree, which lets pruning skip subtrees with nothing to prune. For each
 * writer, the summary holds the id (dot) of the earliest write in the subtree that is a candidate for
 * pruning. Pruning enters the subtree only if every replica has received one of those writes.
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

function prunableEntries(places: MapNode, index: Index, stable: DotSet): ReadonlyArray<NodeEntry> {
  return places.tree.select(index, (dots) => dots.some((dot) => stable.has(dot)))
}

export function pruneCounters(places: MapNode, stable: DotSet): MapNode {
  let pruned = places
  for (const [name, node] of prunableEntries(places, UNSTABLE_INCREMENTS, stable))
    pruned = pruned.with(name, node instanceof MapNode ? pruneCounters(node, stable) : node.pruned(stable))
  return pruned
}

/**
 * Builds a pruning plan for the tree `places`. `stable` is the set of writes that every replica has
 * received. The plan is a tree that holds the values of those writes in pruned form. The plan covers only
 * the nodes in which pruning combines several values, because a replica can prune a single value without
 * a plan.
 */
export function planPruning(places: MapNode, stable: DotSet): MapNode {
  let plan = MapNode.EMPTY
  for (const [name, node] of prunableEntries(places, NEEDS_PLAN, stable))
    plan = plan.with(name, node instanceof MapNode ? planPruning(node, stable) : planLeaf(node, stable))
  return plan
}

function planLeaf(node: LeafNode, stable: DotSet): LeafNode | undefined {
  const pruned = node.pruned(stable)
  if (node.kind === NodeKind.LastWrite) return pruned
  if (pruned.all.length === node.all.length) return undefined
  return pruned.without({ has: (item) => !stable.has(item) })
}

/**
 * Returns the tree `places` pruned according to `plan`, which `planPruning` built, possibly on another
 * replica. The caller must first apply every write that the planning replica had received.
 */
export function applyPruning(places: MapNode, stable: DotSet, plan: MapNode): MapNode {
  let pruned = places
  for (const name of new Map([
    ...plan.entries(),
    ...prunableEntries(places, UNSTABLE_ASSIGNMENTS, stable),
  ]).keys()) {
    const [node, planned] = [places.get(name), plan.get(name)]
    const next =
      node instanceof MapNode
        ? applyPruning(node, stable, planned instanceof MapNode ? planned : MapNode.EMPTY)
        : // An assignment that is not in the plan was the only one the planner had.
          node?.replaced(
            stable,
            planned instanceof LeafNode ? (item) => asPlanned(item, planned) : pruneLastWriteWinsAssignment,
          )
    pruned = pruned.with(name, next)
  }
  return pruned
}

function asPlanned(item: DottedValue, planned: LeafNode): DottedValue | undefined {
  const same = planned.get(item)
  return same && pickMorePrunedValue(item, same)
}
