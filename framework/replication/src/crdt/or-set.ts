import { Converging, ELEMENT_KINDS, SITE } from "./converging.ts"
import { textOf } from "./text.ts"
import { keysOf } from "./keys.ts"
import { Kind } from "./kind.ts"
import { placeName } from "./places.ts"

/**
 * Observed-remove set: a CRDT set of plain data. If an element is added and removed concurrently, `add` wins.
 *
 * @example
 * ```ts
 * import { ORSet } from "lockstep"
 *
 * const tags = new ORSet<string>() // in an actor: readonly tags = new ORSet<string>()
 * tags.add("urgent")
 * console.log(tags.has("urgent")) // true
 * ```
 */
export class ORSet<T> extends Converging {
  constructor() {
    super(Kind.Map)
  }

  /** @internal */
  override get [ELEMENT_KINDS](): ReadonlyArray<Kind> {
    return [Kind.Flag]
  }

  /** Adds a copy of `element`. Throws Unsupported if it is not plain data. */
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

  /** The elements, in the same order on every replica. */
  get values(): ReadonlyArray<T> {
    return keysOf(this[SITE], Kind.Flag) as ReadonlyArray<T> // written as T
  }

  [Symbol.iterator](): IterableIterator<T> {
    return this.values.values()
  }
}

function nameOf(element: unknown): string {
  return placeName(Kind.Flag, textOf(element, "element"))
}
