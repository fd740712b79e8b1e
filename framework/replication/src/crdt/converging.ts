import { Site } from "./draft.ts"
import type { Kind } from "./kind.ts"

/**
 * Property key of a CRDT's reference to its document node. Also used to recognise CRDTs, because a process
 * may load two copies of the classes.
 */
export const SITE = Symbol.for("lockstep/site")
/** Property key of the node kinds nested in a CRDT collection, outermost first. */
export const ELEMENT_KINDS = Symbol.for("lockstep/element-kinds")

/**
 * Base class of the CRDTs: values that replicas change concurrently without coordination, and that converge
 * to the same state.
 */
export abstract class Converging {
  readonly #kind: Kind
  #site: Site | undefined

  protected constructor(kind: Kind) {
    this.#kind = kind
  }

  /** @internal */
  get [ELEMENT_KINDS](): ReadonlyArray<Kind> {
    return []
  }

  /** @internal */
  get [SITE](): Site {
    return (this.#site ??= Site.alone(this.#kind))
  }

  /** @internal */
  set [SITE](site: Site) {
    this.#site = site
  }
}

export function isConverging(value: unknown): value is Converging {
  return typeof value === "object" && value !== null && SITE in value
}

/** Binds a CRDT to a document node and freezes it, so that an assignment such as `map[key] = 1` throws. */
export function bind(value: Converging, site: Site): void {
  value[SITE] = site
  Object.freeze(value)
}

/**
 * Whether a CRDT subclass has another CRDT as a property. Such a property has no node and would not be
 * stored.
 */
export function hasConvergingProperty(value: Converging): boolean {
  return Object.values(value).some(isConverging)
}
