import {
  bindCrdtToDocumentNode,
  Crdt,
  NESTED_NODE_KINDS_SYMBOL,
  hasNestedCrdtProperty,
  isCrdt,
  NODE_REF_SYMBOL,
} from "./crdt.ts"
import { readKeysWithMutationCheck } from "./keys.ts"
import { NodeKind } from "./node-kind.ts"
import { nodeKindOf, type NodeName, nodeName } from "./map-node.ts"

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
export class ORMap<K, V extends Crdt> extends Crdt {
  readonly #make: () => V
  readonly #valueCache = new Map<NodeName, V>()
  /** Node kind of the map's values. */
  readonly #kind: NodeKind

  /** `make` returns the empty value for a new key, such as `() => new PNCounter()`. */
  constructor(make: () => V) {
    super(NodeKind.Map)
    this.#make = make
    const value: unknown = make()
    if (!isCrdt(value))
      throw new TypeError(
        "ORMap values must be CRDTs. Pass a factory such as new ORMap(() => new PNCounter()).",
      )
    checkEmptyValue(value)
    this.#kind = nodeKindOf(value[NODE_REF_SYMBOL].name)
    // Updates concurrent with a remove would depend on the removed content.
    if (this.#kind === NodeKind.Updates)
      throw new TypeError(
        `An ORMap cannot hold a ${value.constructor.name}. Make it a field of an actor instead.`,
      )
  }

  /** @internal */
  override get [NESTED_NODE_KINDS_SYMBOL](): ReadonlyArray<NodeKind> {
    return [this.#kind, ...this.#make()[NESTED_NODE_KINDS_SYMBOL]]
  }

  /**
   * Returns the CRDT for `key`. A missing key is added by the first write to that CRDT. Throws Unsupported if
   * the key is not plain data.
   */
  at(key: K): V {
    const name = this.#nameOf(key)
    const known = this.#valueCache.get(name)
    // a value cached by a constructor has another draft
    if (known?.[NODE_REF_SYMBOL].draft === this[NODE_REF_SYMBOL].draft) return known
    const made = this.#make()
    if (!made[NODE_REF_SYMBOL].isStandalone)
      throw new TypeError("The ORMap factory must return a new value for each key.")
    checkEmptyValue(made)
    bindCrdtToDocumentNode(made, this[NODE_REF_SYMBOL].child(name))
    this.#valueCache.set(name, made)
    return made
  }

  /** Returns the CRDT for `key`, or undefined if the key is missing. */
  get(key: K): V | undefined {
    return this.has(key) ? this.at(key) : undefined
  }

  /** Whether the map contains `key`. */
  has(key: K): boolean {
    return this[NODE_REF_SYMBOL].child(this.#nameOf(key)).node !== undefined
  }

  /** Removes `key`. Concurrent changes to its value survive. */
  remove(key: K): void {
    this[NODE_REF_SYMBOL].child(this.#nameOf(key)).clear()
  }

  /** Number of keys. */
  get size(): number {
    return this[NODE_REF_SYMBOL].places.count(this.#kind)
  }

  /** The keys, in the same order on every replica. */
  get keys(): ReadonlyArray<K> {
    return readKeysWithMutationCheck(this[NODE_REF_SYMBOL], this.#kind) as ReadonlyArray<K> // written as K
  }

  *[Symbol.iterator](): IterableIterator<[K, V]> {
    for (const key of this.keys) yield [key, this.at(key)]
  }

  #nameOf(key: K): NodeName {
    return nodeName(this.#kind, this[NODE_REF_SYMBOL].draft.codec.encodeKey(key, "key"))
  }
}

function checkEmptyValue(value: Crdt): void {
  if (value[NODE_REF_SYMBOL].node !== undefined)
    throw new TypeError(
      "The ORMap factory must return an empty value, because every replica would add the initial content again. Apply the default when you read the value.",
    )
  if (hasNestedCrdtProperty(value))
    throw new TypeError(
      "An ORMap value has another CRDT as a property, which would not be stored. Put that CRDT in a separate ORMap.",
    )
}
