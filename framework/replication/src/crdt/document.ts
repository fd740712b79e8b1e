import type { CanonicalValue } from "@lockstep/core"
import { type NodeChange, decodeChanges } from "./change.ts"
import { compareStamps, type HlcStamp } from "./clock.ts"
import { decodeMapNode, encodeMapNode } from "./document-format.ts"
import { applyCompaction, compactCounters, planCompaction } from "./compaction.ts"
import { NodeKind } from "./node-kind.ts"
import { type DottedValue, LeafNode, type DotSet } from "./leaf-node.ts"
import { nodeKeyOf, nodeKindOf, type CrdtNode, type NodeName, MapNode } from "./map-node.ts"
import { fromByteString } from "./byte-string.ts"
import type { Dot, VersionVector, WriterId } from "./version.ts"

/** Identity and causal context of the record that carries a change. */
export interface ChangeOrigin {
  readonly dot: Dot
  readonly stamp: HlcStamp
  /** Causal context: the version of the row that the record's commands ran on. */
  readonly after: VersionVector
}

/** A last-write-wins assignment that lost to a concurrent assignment. */
export interface LostAssignment {
  readonly field: string
  readonly value: CanonicalValue
  readonly writer: WriterId
  /** Writer of the winning assignment. */
  readonly to: WriterId
}

/** The state of one actor as a tree of CRDT nodes. Used in the modes in which replicas write concurrently. */
export class CrdtDocument {
  /**
   * Identity shared by a document and its copies. Used as the cache key for data that is expensive to derive
   * from them.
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

  /** The root node, which has one child per actor field. */
  get fields(): MapNode {
    return this.#fields
  }

  /**
   * Applies a record's encoded changes. All the record's causal dependencies must already be applied. Returns
   * the assignments that lost to concurrent ones. Throws {@link Malformed} without changing the document.
   */
  apply(operations: Uint8Array, origin: ChangeOrigin): ReadonlyArray<LostAssignment> {
    const lost: Array<LostAssignment> = []
    for (const [name, change] of decodeChanges(operations)) {
      const losses: Array<Loss> = []
      if (nodeKindOf(name) === NodeKind.Counter) this.#addToCounter(name, change, origin)
      else this.#fields = applyTo(this.#fields, name, change, origin, losses)
      for (const [item, to] of losses) {
        const value = fromByteString(item.value as string) // not a counter
        lost.push({ field: nodeKeyOf(name) as string, value, writer: item.writer, to: to.writer }) // a field name
      }
    }
    return lost
  }

  /**
   * Adds to a top-level counter. A field cannot be removed, so its increments are summed immediately instead
   * of being tracked per record.
   */
  #addToCounter(name: NodeName, { value }: NodeChange, { dot }: ChangeOrigin): void {
    const node = this.#fields.at(name)
    if (!(node instanceof LeafNode) || value === undefined) return
    const item = { writer: dot.writer, seq: dot.seq, value, ms: 0, count: 0, isStable: true }
    this.#fields = this.#fields.with(name, node.plus(item))
  }

  /**
   * Merges in another replica's document. `ours` and `theirs` are the version vectors of the two documents.
   */
  merge(other: CrdtDocument, ours: VersionVector, theirs: VersionVector): void {
    this.#fields = this.#fields.merged(other.#fields, ours, theirs)
  }

  /** Drops the history of records that every replica has seen. Visible values do not change. */
  compact(stable: VersionVector): void {
    this.#fields = this.#fields.compacted(stable)
  }

  /** Like `compact`, but only for counters. */
  compactCounters(stable: DotSet): void {
    this.#fields = compactCounters(this.#fields, stable)
  }

  /**
   * Encodes a compaction as a plan to replicate, without changing the document. The plan gives the same
   * result on every replica, even if a replica writes without having seen `stable`.
   */
  planCompaction(stable: VersionVector): Buffer {
    return encodeMapNode(planCompaction(this.#fields, stable))
  }

  /**
   * Applies a plan from `planCompaction`. All records that the planner had seen must already be applied.
   * Throws {@link Malformed}.
   */
  applyCompaction(stable: VersionVector, plan: Uint8Array): void {
    this.#fields = applyCompaction(this.#fields, stable, decodeMapNode(plan))
  }
}

/** A losing assignment and the concurrent assignment that beat it. */
type Loss = readonly [DottedValue, to: DottedValue]

function applyTo(
  places: MapNode,
  name: NodeName,
  { clears, value, inner }: NodeChange,
  origin: ChangeOrigin,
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
  { dot, stamp }: ChangeOrigin,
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
    for (const other of node.all) losses.push(compareStamps(other, item) < 0 ? [other, item] : [item, other])
  return node.with(item)
}
