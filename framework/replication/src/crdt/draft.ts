import { Unsupported, NESTING_DEPTH_MAX, valueClassesOfProcess } from "@lockstep/core"
import type { NodeChange } from "./change.ts"
import { ContentCodec } from "./content-codec.ts"
import { NodeKind } from "./node-kind.ts"
import type { DottedValue, LeafNode } from "./leaf-node.ts"
import { nodeKindOf, type CrdtNode, type NodeName, nodeName, MapNode } from "./map-node.ts"
import type { WriterId } from "./version.ts"

export type CallKind = "command" | "query"

interface DraftedChange extends NodeChange {
  readonly inner?: Map<NodeName, DraftedChange> | undefined
}

/**
 * One batch's working copy of a document, with the changes made so far. The replica's own document is not
 * modified.
 */
export class DocumentDraft {
  places: MapNode
  #changes: Map<NodeName, DraftedChange> | undefined
  /**
   * The id under which this replica will replicate the batch's changes (see `WriterId`). Undefined if the
   * draft was created without a writer id, for example for a query.
   */
  readonly writer: string | undefined
  /**
   * The cache key shared by all copies of the document that this draft is based on. See
   * `CrdtDocument.lineage`.
   */
  readonly lineage: object | undefined
  /** The error with which the batch's changes must be rejected; undefined while the changes are valid. */
  refusal: Unsupported | undefined
  /**
   * Undo steps. Running the steps in reverse order restores `changes` to its state at the last savepoint.
   * Undefined if no savepoint was set.
   */
  undo: Array<() => void> | undefined
  #codec: ContentCodec | undefined
  #afterCall: Array<(kind: CallKind) => void> | undefined
  #afterBatch: Array<() => void> | undefined

  constructor(places = MapNode.EMPTY, writer?: string, lineage?: object, codec?: ContentCodec) {
    this.#codec = codec
    this.places = places
    this.writer = writer
    this.lineage = lineage
  }

  /** A CRDT outside an actor, as in a unit test, has no class that lists its values. */
  get codec(): ContentCodec {
    return (this.#codec ??= new ContentCodec(valueClassesOfProcess()))
  }

  get changes(): Map<NodeName, DraftedChange> {
    return (this.#changes ??= new Map())
  }

  /**
   * Registers a step to run once when the current call ends. The step may make changes, or throw Unsupported
   * to refuse all changes.
   */
  afterCall(step: (kind: CallKind) => void): void {
    ;(this.#afterCall ??= []).push(step)
  }

  /**
   * Registers a callback to run once when the batch of commands ends. The callback does not run if the draft
   * is rolled back or its changes are rejected.
   */
  afterBatch(step: () => void): void {
    ;(this.#afterBatch ??= []).push(step)
  }

  endCall(kind: CallKind): void {
    const steps = this.#afterCall
    if (steps === undefined) return
    this.#afterCall = undefined
    try {
      for (const step of steps) step(kind)
    } catch (cause) {
      // Any other error comes from user code, such as a getter on a mutated object.
      this.refusal ??=
        cause instanceof Unsupported ? cause : new Unsupported("state", `cannot be read: ${String(cause)}`)
    }
  }

  endBatch(): void {
    this.#afterBatch?.forEach((step) => step())
    this.#afterBatch = undefined
  }

  /**
   * Sets a savepoint and returns a rollback function. That function undoes all changes made after the
   * savepoint and returns a new draft to continue with. The old draft is then ignored, so a failed
   * asynchronous command that keeps running cannot change the actor's state.
   */
  savepoint(): () => DocumentDraft {
    const { places } = this
    const undo: Array<() => void> = (this.undo = [])
    return () => {
      for (const step of undo.toReversed()) step()
      const restored = new DocumentDraft(places, this.writer, this.lineage, this.#codec)
      restored.#changes = this.#changes
      this.#changes = undefined
      return restored
    }
  }

  /** Returns a new draft that continues this one. CRDT objects that are bound to this draft lose their effect. */
  handOver(): DocumentDraft {
    const next = this.savepoint()()
    next.refusal = this.refusal
    return next
  }
}

/**
 * Wraps a value that the current batch of commands is writing. The write gets its id (dot) only when the
 * batch ends, so the wrapped value has a placeholder id. The wrapped value also has an infinite timestamp, so
 * it wins over every value that the batch can read.
 */
function pending(value: bigint | string): DottedValue {
  return { writer: PENDING_WRITER, seq: 0, value, ms: Number.POSITIVE_INFINITY, count: 0, isStable: false }
}

const PENDING_WRITER = "" as WriterId // sorts before every writer id
const PENDING = pending("")

/**
 * Points from a user-facing CRDT object, such as a `PNCounter`, to the document node that stores the object's
 * data. The node is looked up in the document draft on every access. The node cannot be cached, because
 * commands may create or delete the node while the CRDT object stays in use.
 */
export class NodeRef {
  readonly draft: DocumentDraft
  readonly name: NodeName
  /** The map that contains this node. Undefined for an actor field. */
  readonly #parent: NodeRef | undefined
  /** The number of maps that contain this node. */
  readonly #depth: number

  constructor(draft: DocumentDraft, name: NodeName, parent?: NodeRef) {
    this.draft = draft
    this.name = name
    this.#parent = parent
    this.#depth = parent === undefined ? 0 : parent.#depth + 1
  }

  /** Creates the reference for a CRDT that is not yet part of an actor or a map. */
  static standalone(kind: NodeKind): NodeRef {
    return new NodeRef(new DocumentDraft(), nodeName(kind, ""))
  }

  get isStandalone(): boolean {
    return this.name.length === 1 // every real name also has a key
  }

  /** Whether the node is a field of the actor, and not a value in a map. */
  get isField(): boolean {
    return this.#parent === undefined
  }

  /** The referenced node, or undefined if it is empty. */
  get node(): CrdtNode | undefined {
    return this.#siblings.get(this.name)
  }

  /** The referenced node as a map. Only valid for map kinds. */
  get places(): MapNode {
    return this.#siblings.at(this.name) as MapNode // only called for maps
  }

  /** The referenced node as a leaf. Only valid for leaf kinds. */
  get leaf(): LeafNode {
    return this.#siblings.at(this.name) as LeafNode // only called for leaves
  }

  /** The value that the current batch has written to this node, if any. */
  get pendingValue(): DottedValue["value"] | undefined {
    return this.leaf.get(PENDING)?.value
  }

  /** The sibling of this counter that lists its assignments. See `assignCounter`. */
  get assignments(): NodeRef {
    return new NodeRef(this.draft, nodeName(NodeKind.Updates, this.name.slice(1)), this.#parent)
  }

  /** Returns a reference to a child of this map node. */
  child(name: NodeName): NodeRef {
    return new NodeRef(this.draft, name, this)
  }

  /** Returns the sorted names of this map's children of the given kind. */
  namesOf(kind: NodeKind): ReadonlyArray<NodeName> {
    return this.places
      .entries()
      .map(([name]) => name)
      .filter((name) => nodeKindOf(name) === kind)
  }

  /**
   * Removes everything that this draft holds for the node. Values written concurrently on other replicas are
   * not removed.
   */
  clear(): void {
    if (nodeKindOf(this.name) === NodeKind.Counter) this.assignments.clear()
    if (this.node === undefined) return
    this.#replace(undefined)
    this.#changes().set(this.name, { clears: true })
  }

  /**
   * Replaces every value that this draft holds for the node with `value`. Values written concurrently on
   * other replicas are not removed.
   */
  assign(value: string): void {
    this.clear()
    this.put(value)
  }

  add(amount: bigint): void {
    const before = this.pendingValue
    this.put(typeof before === "bigint" ? before + amount : amount)
  }

  /**
   * Writes `value` to this leaf node, keeping the values from earlier batches. If the current batch has
   * already written a value to the node, `value` replaces that one.
   */
  put(value: bigint | string): void {
    // No replica could decode such a change.
    if (this.#depth > NESTING_DEPTH_MAX)
      throw new Unsupported("state", `has maps that are nested deeper than ${NESTING_DEPTH_MAX} levels`)
    this.#replace(this.leaf.with(pending(value)))
    const changes = this.#changes()
    changes.set(this.name, { clears: changes.get(this.name)?.clears ?? false, value })
  }

  /** Takes back the value that the current batch has written to this leaf node. */
  discardPending(): void {
    this.#replace(this.leaf.without({ has: ({ writer }) => writer === PENDING_WRITER }))
    this.#changes().delete(this.name)
  }

  get #siblings(): MapNode {
    return (this.#parent ?? this.draft).places
  }

  #replace(node: CrdtNode | undefined): void {
    const siblings = this.#siblings.with(this.name, node)
    if (this.#parent === undefined) this.draft.places = siblings
    else this.#parent.#replace(siblings)
  }

  /**
   * Returns the map that holds this node's pending change, keyed by node name. The caller is about to
   * overwrite this node's entry in the map. This method therefore also records an undo step that restores the
   * current entry.
   */
  #changes(): Map<NodeName, DraftedChange> {
    const changes = this.#parent === undefined ? this.draft.changes : this.#parent.#innerChanges()
    const before = changes.get(this.name)
    this.draft.undo?.push(() =>
      before === undefined ? changes.delete(this.name) : changes.set(this.name, before),
    )
    return changes
  }

  #innerChanges(): Map<NodeName, DraftedChange> {
    const changes = this.#changes()
    const { clears = false, inner = new Map<NodeName, DraftedChange>() } = changes.get(this.name) ?? {}
    changes.set(this.name, { clears, inner })
    return inner
  }
}
