import { Site } from "./draft.ts"
import type { Kind } from "./kind.ts"

/** Where the value stands. One process may hold two copies of the classes, so this is how they are recognised. */
export const SITE = Symbol.for("lockstep/site")
/** The kinds of the values nested in a collection, outermost first. */
export const ELEMENT_KINDS = Symbol.for("lockstep/element-kinds")

/** A value that several replicas may change at a time, without asking each other: all come to the same in the end. */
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

/** Gives a value its place. It is frozen, so that an assignment such as `map[key] = 1` throws. */
export function bind(value: Converging, site: Site): void {
  value[SITE] = site
  Object.freeze(value)
}

/** Whether a subclass has added a converging value as a property, which has no place to be stored in. */
export function hasConvergingProperty(value: Converging): boolean {
  return Object.values(value).some(isConverging)
}
