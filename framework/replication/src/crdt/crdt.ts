import { NodeRef } from "./draft.ts"
import type { NodeKind } from "./node-kind.ts"

/**
 * Property key of a CRDT's reference to its document node. Also used to recognise CRDTs, because a process
 * may load two copies of the classes.
 */
export const NODE_REF = Symbol.for("lockstep/site")
/** Property key of the node kinds nested in a CRDT collection, outermost first. */
export const ELEMENT_KINDS = Symbol.for("lockstep/element-kinds")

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
  get [ELEMENT_KINDS](): ReadonlyArray<NodeKind> {
    return []
  }

  /** @internal */
  get [NODE_REF](): NodeRef {
    return (this.#ref ??= NodeRef.standalone(this.#kind))
  }

  /** @internal */
  set [NODE_REF](ref: NodeRef) {
    this.#ref = ref
  }
}

export function isCrdt(value: unknown): value is Crdt {
  return typeof value === "object" && value !== null && NODE_REF in value
}

/** Binds a CRDT to a document node and freezes it, so that an assignment such as `map[key] = 1` throws. */
export function bindToNode(value: Crdt, ref: NodeRef): void {
  value[NODE_REF] = ref
  Object.freeze(value)
}

/**
 * Whether a CRDT subclass has another CRDT as a property. Such a property has no node and would not be
 * stored.
 */
export function hasCrdtProperty(value: Crdt): boolean {
  return Object.values(value).some(isCrdt)
}
