import { Unsupported } from "@lockstep/core"
import type { NodeChange } from "./change.ts"
import type { NodeKind } from "./node-kind.ts"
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
  /** Writer id under which the batch is recorded. Undefined if the batch is not recorded. */
  readonly writer: string | undefined
  /** See `CrdtDocument.lineage`. */
  readonly lineage: object | undefined
  /** Set if the changes must be refused, with the reason. */
  refusal: Unsupported | undefined
  /** Steps that undo `changes` back to the last savepoint, if there is one. */
  undo: Array<() => void> | undefined
  #afterCall: Array<(kind: CallKind) => void> | undefined
  #afterBatch: Array<() => void> | undefined

  constructor(places = MapNode.EMPTY, writer?: string, lineage?: object) {
    this.places = places
    this.writer = writer
    this.lineage = lineage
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

  /** Registers a step to run once when the batch ends. A rollback or refusal cancels it. */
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
   * Sets a savepoint. The returned function undoes all later changes and returns a new draft to continue
   * with. The rollback detaches this draft, so a failed asynchronous command that keeps running cannot change
   * anything.
   */
  savepoint(): () => DocumentDraft {
    const { places } = this
    const undo: Array<() => void> = (this.undo = [])
    return () => {
      for (const step of undo.toReversed()) step()
      const restored = new DocumentDraft(places, this.writer, this.lineage)
      restored.#changes = this.#changes
      this.#changes = undefined
      return restored
    }
  }
}

/**
 * A value written by the current batch. The value has no dot until the batch ends, and is later than
 * everything that the batch sees.
 */
function pending(value: bigint | string): DottedValue {
  return { writer: PENDING_WRITER, seq: 0, value, ms: Number.POSITIVE_INFINITY, count: 0, isStable: false }
}

const PENDING_WRITER = "" as WriterId // sorts before every writer id
const PENDING = pending("")

/**
 * Connects a user's CRDT object to its node in a draft. The node is looked up on every access, because the
 * first write creates it and a remove deletes it, while the CRDT object stays usable.
 */
export class NodeRef {
  readonly draft: DocumentDraft
  readonly name: NodeName
  /** The map that contains this node. Undefined for an actor field. */
  readonly #parent: NodeRef | undefined

  constructor(draft: DocumentDraft, name: NodeName, parent?: NodeRef) {
    this.draft = draft
    this.name = name
    this.#parent = parent
  }

  /** Creates the reference for a CRDT that is not yet part of an actor or a map. */
  static standalone(kind: NodeKind): NodeRef {
    return new NodeRef(new DocumentDraft(), nodeName(kind, ""))
  }

  get isStandalone(): boolean {
    return this.name.length === 1 // every real name also has a key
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

  /** Removes the node's observed content. Concurrent writes survive. */
  clear(): void {
    if (this.node === undefined) return
    this.#replace(undefined)
    this.#changes().set(this.name, { clears: true })
  }

  /** Replaces the node's observed content with `value`. */
  assign(value: string): void {
    this.clear()
    this.put(value)
  }

  add(amount: bigint): void {
    const before = this.pendingValue
    this.put(typeof before === "bigint" ? before + amount : amount)
  }

  /**
   * Adds `value` next to the node's existing values. Replaces only the value that the current batch wrote
   * earlier.
   */
  put(value: bigint | string): void {
    this.#replace(this.leaf.with(pending(value)))
    const changes = this.#changes()
    changes.set(this.name, { clears: changes.get(this.name)?.clears ?? false, value })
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
   * Returns the map that holds this node's change, and records an undo step for the change about to be made.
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
