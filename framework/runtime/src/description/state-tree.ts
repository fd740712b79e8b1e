import { inheritsFromDate, NESTING_DEPTH_MAX, OpaqueValue } from "@lockstep/core"
import { omitted, setField } from "./json.ts"

// An import finds the changed fields of an exported line by unfolding its state again. A change to these rules would
// make it refuse earlier exports.

/** The size that repeated objects and holes may add: a fixed part, and a multiple of the state's own size. */
const [SPARE_SIZE, SPARE_FACTOR] = [10_000, 4]

/**
 * Unfolds decoded fields, which may be any graph, into ordinary trees of a proportional size. A shared object is repeated.
 * The result lacks attributes and the extra properties of collections, and marks every other gap as {@link omitted}.
 */
export function treesOf(fields: object): Record<string, unknown> {
  return new Unfolding().properties(fields)
}

/** Like {@link treesOf}, for one field's value. */
export function treeOf(value: unknown): unknown {
  return treesOf({ value })["value"]
}

class Unfolding {
  readonly #seen = new Set<object>()
  readonly #ancestors: Array<object> = []
  #spare = SPARE_SIZE
  #isRepeating = false

  properties(object: object): Record<string, unknown> {
    const tree: Record<string, unknown> = {}
    for (const name of Object.getOwnPropertyNames(object)) {
      this.#count(name.length)
      setField(tree, name, this.#value(Reflect.get(object, name)))
    }
    return tree
  }

  #value(value: unknown): unknown {
    this.#count(1 + lengthOf(value))
    if (typeof value !== "object" || value === null) return value
    const [wasRepeating, isSeen] = [this.#isRepeating, this.#seen.has(value)]
    if (isSeen && this.#ancestors.includes(value)) return omitted("a cycle")
    if (isSeen && this.#spare <= 0) return omitted("a shared object")
    if (this.#ancestors.length + 1 >= NESTING_DEPTH_MAX) return omitted("deeper levels")
    this.#seen.add(value)
    this.#ancestors.push(value)
    this.#isRepeating = isSeen
    const tree = this.#object(value)
    this.#isRepeating = wasRepeating
    this.#ancestors.pop()
    return tree
  }

  /** An own property may hide any method of a collection or a Date, except its iterator. */
  #object(value: object): unknown {
    if (Array.isArray(value)) return this.#array(value)
    if (value instanceof OpaqueValue) return new OpaqueValue(value.name, this.#value(value.data))
    if (inheritsFromDate(value)) return new Date(value)
    if (value instanceof Set) return new Set(Array.from(value, (item) => this.#value(item)))
    if (value instanceof Map)
      return new Map(Array.from(value, ([key, item]) => [this.#value(key), this.#value(item)]))
    if (!(value instanceof Uint8Array)) return this.properties(value)
    this.#count(value.length)
    return value.subarray()
  }

  #array(items: ReadonlyArray<unknown>): unknown {
    const names = Object.keys(items).length
    const holesSize = HOLE_SIZE * (items.length - names)
    if (holesSize > Math.max(0, this.#spare))
      return { ...this.properties(items), length: omitted(`the holes of an array of ${items.length}`) }
    this.#spare -= Math.abs(holesSize)
    return Array.from(items, (item, i) => (i in items ? this.#value(item) : omitted("a hole")))
  }

  #count(size: number): void {
    this.#spare += this.#isRepeating ? -size : SPARE_FACTOR * size
  }
}

const HOLE_SIZE = 10

function lengthOf(value: unknown): number {
  if (typeof value === "bigint") return value.toString(16).length
  return typeof value === "string" ? value.length : 0
}
