import { Converging, ELEMENT_KINDS, SITE } from "./converging.ts"
import { textOf } from "./text.ts"
import { keysOf } from "./keys.ts"
import { Kind } from "./kind.ts"
import { placeName } from "./places.ts"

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
    return this[SITE].places.count(Kind.Flag)
  }

  /** In an order that is the same everywhere. */
  get values(): ReadonlyArray<T> {
    return keysOf(this[SITE], Kind.Flag) as ReadonlyArray<T> // of its own making
  }

  [Symbol.iterator](): IterableIterator<T> {
    return this.values.values()
  }
}

function nameOf(element: unknown): string {
  return placeName(Kind.Flag, textOf(element, "element"))
}
