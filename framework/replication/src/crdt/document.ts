import type { CanonicalValue } from "@lockstep/core"
import { type NodeChange, decodeChanges } from "./change.ts"
import { compareHlcTimestamps, type HlcTimestamp } from "./clock.ts"
import { decodeMapNode, encodeMapNode } from "./document-format.ts"
import { applyPruning, pruneCounters, planPruning } from "./pruning.ts"
import { cancelledCounters, sealChangesOf, withoutSealedSums } from "./counter-reset.ts"
import { hasContent } from "./deletion.ts"
import { NodeKind } from "./node-kind.ts"
import { type DottedValue, LeafNode, type DotSet } from "./leaf-node.ts"
import { nodeKeyOf, nodeKindOf, type CrdtNode, type NodeName, MapNode } from "./map-node.ts"
import { fromByteString } from "./byte-string.ts"
import type { Dot, VersionVector, WriterId } from "./version.ts"

/**
 * Identifies the replicated write that contains a change: the write's id (`dot`), its timestamp, and the
 * earlier writes that it depends on.
 */
export interface ChangeCausalMetadata {
  readonly dot: Dot
  readonly stamp: HlcTimestamp
  /** Causal context of the change: the version vector of the actor state on which the commands ran. */
  readonly after: VersionVector
}

/** A last-write-wins assignment that lost to a concurrent assignment. */
export interface OverwrittenAssignment {
  readonly field: string
  readonly value: CanonicalValue
  readonly writer: WriterId
  /** Writer of the winning assignment. */
  readonly to: WriterId
}

/** The state of one actor as a tree of CRDT nodes. Used in the modes in which replicas write concurrently. */
export class CrdtDocument {
  /**
   * A token object that a document shares with all its copies. Caches use the token as their key, so that
   * data which is expensive to derive from the document survives copying.
   */
  readonly lineage: object
  #fields: MapNode

  private constructor(fields: MapNode, lineage: object = {}) {
    this.#fields = fields
    this.lineage = lineage
  }

  static empty(): CrdtDocument {
    return new CrdtDocument(MapNode.EMPTY)
  }

  /** Throws {@link Malformed} for any bytes that {@link encode} would not produce. */
  static decode(bytes: Uint8Array): CrdtDocument {
    return new CrdtDocument(decodeMapNode(bytes))
  }

  /** Encodes canonically: equal documents give equal bytes. */
  encode(): Buffer {
    return encodeMapNode(this.#fields)
  }

  /** Returns an independent copy in constant time. */
  copy(): CrdtDocument {
    return new CrdtDocument(this.#fields, this.lineage)
  }

  get isEmpty(): boolean {
    return this.#fields.isEmpty
  }

  /** Whether the document holds a value that an actor can read. False after a deletion. */
  get hasContent(): boolean {
    return hasContent(this.#fields)
  }

  /** Whether the document still stores the sums of a deleted counter. {@link sealChanges} drops them. */
  get hasDeletedSums(): boolean {
    return cancelledCounters(this.#fields).length > 0
  }

  /**
   * Returns the encoded changes that drop the sums of the counters whose deletions are in `stable`, or
   * undefined if there are none. No write that is concurrent with those deletions may still be in flight.
   */
  sealChanges(stable: DotSet): Buffer | undefined {
    return sealChangesOf(this.#fields, stable)
  }

  /** The root node, which has one child per actor field. */
  get fields(): MapNode {
    return this.#fields
  }

  /**
   * Applies the encoded changes of one replicated write. The caller must first apply every write that this
   * write causally depends on. Returns the last-write-wins assignments that lost to a concurrent assignment.
   * If `operations` is invalid, throws {@link Malformed} and leaves the document unchanged.
   */
  apply(operations: Uint8Array, origin: ChangeCausalMetadata): ReadonlyArray<OverwrittenAssignment> {
    const lost: Array<OverwrittenAssignment> = []
    for (const [name, change] of decodeChanges(operations)) {
      const losses: Array<Loss> = []
      if (nodeKindOf(name) === NodeKind.Counter) this.#addToCounter(name, change, origin)
      else this.#fields = applyTo(this.#fields, name, change, origin, losses)
      for (const [item, to] of losses) {
        const value = fromByteString(item.value as string) // not a counter
        lost.push({ field: nodeKeyOf(name) as string, value, writer: item.writer, to: to.writer }) // a field name
      }
    }
    this.#fields = withoutSealedSums(this.#fields)
    return lost
  }

  /**
   * Applies an increment to a counter that is a direct field of the actor. Its increments are never
   * removed one by one, so the increment is added to its writer's sum immediately instead of being stored separately.
   */
  #addToCounter(name: NodeName, { value }: NodeChange, { dot }: ChangeCausalMetadata): void {
    const node = this.#fields.at(name)
    if (!(node instanceof LeafNode) || value === undefined) return
    const item = { writer: dot.writer, seq: dot.seq, value, ms: 0, count: 0, isStable: true }
    this.#fields = this.#fields.with(name, node.plus(item))
  }

  /**
   * Merges in another replica's document. `ours` and `theirs` are the version vectors of the two documents.
   */
  merge(other: CrdtDocument, ours: VersionVector, theirs: VersionVector): void {
    this.#fields = withoutSealedSums(this.#fields.merged(other.#fields, ours, theirs))
  }

  /**
   * Discards the merge metadata of the writes in `stable`, which every replica has received. The values that
   * actors read do not change.
   */
  prune(stable: VersionVector): void {
    this.#fields = this.#fields.pruned(stable)
  }

  /**
   * Prunes only the document's counters. `stable` is the set of writes that every replica has received. In
   * each counter, a writer's increments from those writes are replaced by their sum. Counter values do not
   * change.
   */
  pruneCounters(stable: DotSet): void {
    this.#fields = pruneCounters(this.#fields, stable)
  }

  /**
   * Returns an encoded plan for pruning the writes in `stable`, which every replica has received. Does not
   * change the document: each replica applies the plan with `applyPruning`. The plan gives the same result
   * on every replica, even if some replica makes a new write without having seen the writes in `stable`.
   */
  planPruning(stable: VersionVector): Buffer {
    return encodeMapNode(planPruning(this.#fields, stable))
  }

  /**
   * Prunes the document according to a plan from `planPruning`. The caller must first apply every write
   * that the planning replica had received. Throws {@link Malformed} if the plan cannot be decoded.
   */
  applyPruning(stable: VersionVector, plan: Uint8Array): void {
    this.#fields = applyPruning(this.#fields, stable, decodeMapNode(plan))
  }
}

/** A losing assignment and the concurrent assignment that beat it. */
type Loss = readonly [DottedValue, to: DottedValue]

function applyTo(
  places: MapNode,
  name: NodeName,
  { clears, value, inner }: NodeChange,
  origin: ChangeCausalMetadata,
  losses: Array<Loss>,
): MapNode {
  let node: CrdtNode = clears ? places.at(name).without(origin.after) : places.at(name)
  if (node instanceof MapNode)
    for (const [within, change] of inner ?? []) node = applyTo(node, within, change, origin, losses)
  else if (value !== undefined) node = putInto(node, value, origin, losses)
  return places.with(name, node)
}

function putInto(
  node: LeafNode,
  value: bigint | string,
  { dot, stamp }: ChangeCausalMetadata,
  losses: Array<Loss>,
): LeafNode {
  const isTimed = node.kind === NodeKind.LastWrite
  const item: DottedValue = {
    writer: dot.writer,
    seq: dot.seq,
    value,
    ms: isTimed ? stamp.ms : 0,
    count: isTimed ? stamp.count : 0,
    isStable: false,
  }
  if (isTimed)
    for (const other of node.all)
      losses.push(compareHlcTimestamps(other, item) < 0 ? [other, item] : [item, other])
  return node.with(item)
}
