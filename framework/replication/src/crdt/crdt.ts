import { NodeRef } from "./draft.ts"
import type { NodeKind } from "./node-kind.ts"

/**
 * Symbol for the property in which a CRDT object holds the reference to its document node. CRDTs are also
 * recognised by this property, because `instanceof` fails if a process loads two copies of the CRDT classes.
 */
export const NODE_REF_SYMBOL = Symbol.for("lockstep/site")
/**
 * Symbol for the property in which a CRDT collection lists the node kinds of its nested values, outermost
 * first. For a map of counters, the list is `[Counter]`.
 */
export const NESTED_NODE_KINDS_SYMBOL = Symbol.for("lockstep/element-kinds")
/** Symbol for the method with which a CRDT of another library takes that library's updates. */
export const APPLY_UPDATES_SYMBOL = Symbol.for("lockstep/apply-updates")

/**
 * Base class of the CRDTs: values that replicas change concurrently without coordination, and that converge
 * to the same state.
 */
export abstract class Crdt {
  readonly #kind: NodeKind
  #ref: NodeRef | undefined

  protected constructor(kind: NodeKind) {
    this.#kind = kind
  }

  /** @internal */
  [APPLY_UPDATES_SYMBOL]?(updates: ReadonlyArray<Uint8Array>): void

  /** @internal */
  get [NESTED_NODE_KINDS_SYMBOL](): ReadonlyArray<NodeKind> {
    return []
  }

  /** @internal */
  get [NODE_REF_SYMBOL](): NodeRef {
    return (this.#ref ??= NodeRef.standalone(this.#kind))
  }

  /** @internal */
  set [NODE_REF_SYMBOL](ref: NodeRef) {
    this.#ref = ref
  }
}

export function isCrdt(value: unknown): value is Crdt {
  return typeof value === "object" && value !== null && NODE_REF_SYMBOL in value
}

/**
 * Connects the CRDT object `value` to the document node that stores its data. Also freezes the object, so
 * that an assignment such as `map[key] = 1` throws.
 */
export function bindCrdtToDocumentNode(value: Crdt, ref: NodeRef): void {
  value[NODE_REF_SYMBOL] = ref
  Object.freeze(value)
}

/**
 * Returns whether `value`, an instance of a CRDT subclass, has a property that holds another CRDT. Such a
 * nested CRDT is not bound to a document node, so its changes would not be stored.
 */
export function hasNestedCrdtProperty(value: Crdt): boolean {
  return Object.values(value).some(isCrdt)
}
