import { bind, Converging, ELEMENT_KINDS, hasConvergingProperty, isConverging, SITE } from "./converging.ts"
import { textOf } from "./text.ts"
import { keysOf } from "./keys.ts"
import { Kind } from "./kind.ts"
import { kindOf, type PlaceName, placeName } from "./places.ts"

/**
 * Converging values by keys, which are data. A `remove` takes away what it saw, and no more: of a counter that another replica adds to at that time, this
 * addition stays.
 */
export class ORMap<K, V extends Converging> extends Converging {
  readonly #make: () => V
  readonly #made = new Map<PlaceName, V>()
  /** What its values are. */
  readonly #kind: Kind

  /** `make` yields the empty value of a new key, such as `() => new PNCounter()`. */
  constructor(make: () => V) {
    super(Kind.Map)
    this.#make = make
    const value: unknown = make()
    if (!isConverging(value))
      throw new TypeError("an ORMap holds converging values, such as new ORMap(() => new PNCounter())")
    checkNew(value)
    this.#kind = kindOf(value[SITE].name)
    // what others write at the time of a remove would build on what is gone
    if (this.#kind === Kind.Updates)
      throw new TypeError(`an ORMap cannot hold a ${value.constructor.name}: make it a field of an actor`)
  }

  /** @internal */
  override get [ELEMENT_KINDS](): ReadonlyArray<Kind> {
    return [this.#kind, ...this.#make()[ELEMENT_KINDS]]
  }

  /** The value of the key. One that is not there comes with what is put into it. Throws Unsupported for a key that is no data. */
  at(key: K): V {
    const name = this.#nameOf(key)
    const known = this.#made.get(name)
    if (known?.[SITE].draft === this[SITE].draft) return known // a constructor may have asked before
    const made = this.#make()
    if (!made[SITE].isAlone) throw new TypeError("the function of an ORMap makes a new value for each key")
    checkNew(made)
    bind(made, this[SITE].within(name))
    this.#made.set(name, made)
    return made
  }

  get(key: K): V | undefined {
    return this.has(key) ? this.at(key) : undefined
  }

  has(key: K): boolean {
    return this[SITE].within(this.#nameOf(key)).place !== undefined
  }

  remove(key: K): void {
    this[SITE].within(this.#nameOf(key)).clear()
  }

  get size(): number {
    return this[SITE].places.count(this.#kind)
  }

  /** In an order that is the same everywhere. */
  get keys(): ReadonlyArray<K> {
    return keysOf(this[SITE], this.#kind) as ReadonlyArray<K> // of its own making
  }

  *[Symbol.iterator](): IterableIterator<[K, V]> {
    for (const key of this.keys) yield [key, this.at(key)]
  }

  #nameOf(key: K): PlaceName {
    return placeName(this.#kind, textOf(key, "key"))
  }
}

function checkNew(value: Converging): void {
  if (value[SITE].place !== undefined)
    throw new TypeError(
      "the function of an ORMap must make an empty value, because each replica would add a start value again: apply the default where you read it",
    )
  if (hasConvergingProperty(value))
    throw new TypeError(
      "a converging property of an ORMap's value is not stored: give it an ORMap of its own",
    )
}
