import { Converging, ELEMENT_KINDS, SITE } from "./converging.ts"
import { textOf } from "./text.ts"
import { Kind } from "./kind.ts"
import { keyOf, placeName } from "./places.ts"

/** A set of data. Of an `add` and a `remove` of one element that did not see each other, the `add` wins. */
export class ORSet<T> extends Converging {
  constructor() {
    super(Kind.Map)
  }

  /** @internal */
  override get [ELEMENT_KINDS](): ReadonlyArray<Kind> {
    return [Kind.Flag]
  }

  /** Throws Unsupported for what is no data. */
  add(element: T): void {
    this[SITE].within(nameOf(element)).assign("")
  }

  remove(element: T): void {
    this[SITE].within(nameOf(element)).clear()
  }

  has(element: T): boolean {
    return this[SITE].within(nameOf(element)).place !== undefined
  }

  get size(): number {
    return this[SITE].namesOf(Kind.Flag).length
  }

  /** In an order that is the same everywhere. */
  get values(): ReadonlyArray<T> {
    return this[SITE].namesOf(Kind.Flag).map((name) => keyOf(name) as T) // of its own making
  }

  [Symbol.iterator](): IterableIterator<T> {
    return this.values.values()
  }
}

function nameOf(element: unknown): string {
  return placeName(Kind.Flag, textOf(element, "element"))
}
