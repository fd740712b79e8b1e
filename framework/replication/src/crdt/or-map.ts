import { bind, Converging, ELEMENT_KINDS, hasConvergingProperty, isConverging, SITE } from "./converging.ts"
import { textOf } from "./text.ts"
import { keysOf } from "./keys.ts"
import { Kind } from "./kind.ts"
import { kindOf, type PlaceName, placeName } from "./places.ts"

/**
 * Observed-remove map: a CRDT that maps plain-data keys to CRDT values. `remove` deletes only the changes
 * that it has observed. For example, a concurrent increment of a removed counter survives.
 *
 * @example
 * ```ts
 * import { ORMap, PNCounter } from "lockstep"
 *
 * const cart = new ORMap<string, PNCounter>(() => new PNCounter())
 * cart.at("apples").add(3)
 * console.log(cart.get("apples")?.value) // 3
 * ```
 */
export class ORMap<K, V extends Converging> extends Converging {
  readonly #make: () => V
  readonly #made = new Map<PlaceName, V>()
  /** Node kind of the map's values. */
  readonly #kind: Kind

  /** `make` returns the empty value for a new key, such as `() => new PNCounter()`. */
  constructor(make: () => V) {
    super(Kind.Map)
    this.#make = make
    const value: unknown = make()
    if (!isConverging(value))
      throw new TypeError(
        "ORMap values must be CRDTs. Pass a factory such as new ORMap(() => new PNCounter()).",
      )
    checkNew(value)
    this.#kind = kindOf(value[SITE].name)
    // Updates concurrent with a remove would depend on the removed content.
    if (this.#kind === Kind.Updates)
      throw new TypeError(
        `An ORMap cannot hold a ${value.constructor.name}. Make it a field of an actor instead.`,
      )
  }

  /** @internal */
  override get [ELEMENT_KINDS](): ReadonlyArray<Kind> {
    return [this.#kind, ...this.#make()[ELEMENT_KINDS]]
  }

  /**
   * Returns the CRDT for `key`. A missing key is added by the first write to that CRDT. Throws Unsupported if
   * the key is not plain data.
   */
  at(key: K): V {
    const name = this.#nameOf(key)
    const known = this.#made.get(name)
    // a value cached by a constructor has another draft
    if (known?.[SITE].draft === this[SITE].draft) return known
    const made = this.#make()
    if (!made[SITE].isAlone) throw new TypeError("The ORMap factory must return a new value for each key.")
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

  /** The keys, in the same order on every replica. */
  get keys(): ReadonlyArray<K> {
    return keysOf(this[SITE], this.#kind) as ReadonlyArray<K> // written as K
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
      "The ORMap factory must return an empty value, because every replica would add the initial content again. Apply the default when you read the value.",
    )
  if (hasConvergingProperty(value))
    throw new TypeError(
      "An ORMap value has another CRDT as a property, which would not be stored. Put that CRDT in a separate ORMap.",
    )
}
