import { Site } from "./draft.ts"
import type { Kind } from "./kind.ts"
import { Parts, type Part } from "./parts.ts"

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

/** What is there, of a value that is no map. */
export function partsOf(value: Converging): ReadonlyArray<Part> {
  const { place } = value[SITE]
  return place instanceof Parts ? place.all : []
}
