import { fromByteString, toByteString } from "./byte-string.ts"
import { encodeChanges, type NodeChange } from "./change.ts"
import { NodeRef } from "./draft.ts"
import { type DotSet, LeafNode } from "./leaf-node.ts"
import { MapNode, nodeKindOf, type NodeName, nodeName } from "./map-node.ts"
import { NodeKind } from "./node-kind.ts"

// Deletion and assignment of counters. A counter field stores one running sum per writer, so a deletion
// cannot remove just the increments that it saw. It records the sums that it saw as a baseline instead, and
// reads subtract the baseline. The node `COUNTER_RESETS` has up to four children for each such field:
//
// - MultiValue: the baselines. Concurrent deletions leave several; each writer's latest sum counts.
// - Counter: the increments of writers that have seen a deletion. They can be removed one by one.
// - Updates: the assignments among those increments. A counter in a map has such a sibling too.
// - Flag: the seal. The running sums and baselines of a sealed field are dropped for good.

/** Name of the document's node for deleted and assigned counters. No field has it, as its key is not a string. */
export const COUNTER_RESETS: NodeName = nodeName(NodeKind.Map, toByteString(null, "name"))

/** One writer's running sum, as of its write number `seq`. */
type Baseline = readonly [writer: string, seq: number, sum: bigint]

/** Returns the node that takes new increments of the counter at `ref`. */
export function incrementsOf(ref: NodeRef): NodeRef {
  const resets = ref.isField ? resetsOf(ref.draft.places) : MapNode.EMPTY
  if (resets.isEmpty || !(resets.get(baselinesName(ref.name)) ?? resets.get(sealName(ref.name)))) return ref
  return removableOf(ref)
}

/** Returns the value of the counter at `ref`. */
export function totalOf(ref: NodeRef): bigint {
  if (!ref.isField) return removableTotalOf(ref)
  const resets = resetsOf(ref.draft.places)
  if (resets.isEmpty) return ref.leaf.total
  let total = ref.leaf.total + removableTotalOf(removableOf(ref))
  for (const [, , sum] of latestBaselines(resets, ref.name).values()) total -= sum
  return total
}

/** Whether the counter at `ref` has an increment that no deletion has seen. */
export function hasIncrements(ref: NodeRef): boolean {
  return removableOf(ref).node !== undefined || (ref.isField && hasLiveSums(ref.draft.places, ref.name))
}

/**
 * Replaces the increments that the draft has seen with one of `total`, and marks it as an assignment. Of
 * concurrent assignments only one counts, so a repetition at any replica leaves the total as it is.
 */
export function assignCounter(ref: NodeRef, total: bigint): void {
  if (ref.isField) {
    ref.discardPending()
    if (hasLiveSums(ref.draft.places, ref.name)) resetSums(ref)
  }
  const increments = removableOf(ref)
  increments.clear()
  increments.add(total)
  increments.assignments.put(toByteString(total, "total"))
}

/** Whether the counter field `name` has a running sum with increments that no deletion has seen. */
export function hasLiveSums(fields: MapNode, name: NodeName): boolean {
  const baselines = latestBaselines(resetsOf(fields), name)
  return leafOf(fields, name).all.some(({ writer, seq }) => seq !== baselines.get(writer)?.[1])
}

/** Records the running sums of the counter field at `ref` as its baseline. */
export function resetSums(ref: NodeRef): void {
  const baseline = ref.leaf.all.map(({ writer, seq, value }) => [writer, seq, value])
  new NodeRef(ref.draft, COUNTER_RESETS).child(baselinesName(ref.name)).assign(toByteString(baseline, "sums"))
}

/** Returns the counter fields that still store sums, although deletions have cancelled all of them. */
export function cancelledCounters(fields: MapNode): ReadonlyArray<NodeName> {
  return resetsOf(fields)
    .entries()
    .filter(([name]) => nodeKindOf(name) === NodeKind.MultiValue)
    .map(([name]) => withKind(NodeKind.Counter, name))
    .filter((name) => !hasLiveSums(fields, name))
}

/**
 * Returns the encoded changes that seal the cancelled counters, or undefined if none can be sealed yet. A seal
 * also drops increments that are concurrent with the deletion, so those must have arrived: every write in
 * `stable` must be known to all replicas, and have no concurrent write in flight.
 */
export function sealChangesOf(fields: MapNode, stable: DotSet): Buffer | undefined {
  const inner = cancelledCounters(fields)
    .filter((name) => leafOf(resetsOf(fields), baselinesName(name)).all.every((item) => stable.has(item)))
    .map((name): [NodeName, NodeChange] => [sealName(name), { clears: false, value: "" }])
  return inner.length === 0 ? undefined : encodeChanges([[COUNTER_RESETS, { clears: false, inner }]])
}

/**
 * Drops the sums and baselines of sealed counters. A seal is never removed, so this step commutes with every
 * change and merge.
 */
export function withoutSealedSums(fields: MapNode): MapNode {
  const resets = resetsOf(fields)
  if (resets.isEmpty) return fields
  let [kept, keptResets] = [fields, resets]
  for (const [name] of resets.entries()) {
    if (nodeKindOf(name) !== NodeKind.Flag) continue
    kept = kept.with(withKind(NodeKind.Counter, name), undefined)
    keptResets = keptResets.with(baselinesName(name), undefined)
  }
  return kept.with(COUNTER_RESETS, keptResets)
}

/** A quick test that spares most rows from being decoded. False means that the row has no deleted counter. */
export function mayHaveResets(row: Uint8Array): boolean {
  return Buffer.from(row.buffer, row.byteOffset, row.length).includes(COUNTER_RESETS, 0, "latin1")
}

export function resetsOf(fields: MapNode): MapNode {
  return fields.at(COUNTER_RESETS) as MapNode // the name has the kind Map
}

/** Returns the node with those increments of a counter that can be removed one by one. */
function removableOf(ref: NodeRef): NodeRef {
  return ref.isField ? new NodeRef(ref.draft, COUNTER_RESETS).child(ref.name) : ref
}

/** Sums the increments, without the assignments that have lost to the one with the last dot. */
function removableTotalOf(increments: NodeRef): bigint {
  let { total } = increments.leaf
  const assignments = increments.assignments.node
  if (assignments instanceof LeafNode)
    for (const { value } of assignments.all.slice(0, -1)) total -= fromByteString(String(value)) as bigint // written by `assignCounter`
  return total
}

function latestBaselines(resets: MapNode, name: NodeName): ReadonlyMap<string, Baseline> {
  const latest = new Map<string, Baseline>()
  for (const { value } of leafOf(resets, baselinesName(name)).all) {
    const baselines = fromByteString(String(value)) as unknown as Array<Baseline> // written by `resetSums`
    for (const baseline of baselines)
      if (baseline[1] > (latest.get(baseline[0])?.[1] ?? 0)) latest.set(baseline[0], baseline)
  }
  return latest
}

function leafOf(parent: MapNode, name: NodeName): LeafNode {
  const node = parent.at(name)
  return node instanceof LeafNode ? node : new LeafNode(NodeKind.Counter)
}

function baselinesName(name: NodeName): NodeName {
  return withKind(NodeKind.MultiValue, name)
}

function sealName(name: NodeName): NodeName {
  return withKind(NodeKind.Flag, name)
}

function withKind(kind: NodeKind, name: NodeName): NodeName {
  return nodeName(kind, name.slice(1))
}
