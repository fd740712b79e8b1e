import { Crdt, NESTED_NODE_KINDS_SYMBOL, NODE_REF_SYMBOL } from "./crdt.ts"
import type { NodeRef } from "./draft.ts"
import { readKeysWithMutationCheck } from "./keys.ts"
import { NodeKind } from "./node-kind.ts"
import { nodeName } from "./map-node.ts"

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
export class ORSet<T> extends Crdt {
  constructor() {
    super(NodeKind.Map)
  }

  /** @internal */
  override get [NESTED_NODE_KINDS_SYMBOL](): ReadonlyArray<NodeKind> {
    return [NodeKind.Flag]
  }

  /** Adds a copy of `element`. Throws Unsupported if it is not plain data. */
  add(element: T): void {
    flagOf(this[NODE_REF_SYMBOL], element).assign("")
  }

  /** Removes `element`, unless another replica adds it concurrently. */
  remove(element: T): void {
    flagOf(this[NODE_REF_SYMBOL], element).clear()
  }

  /** Whether the set contains an element equal to `element`. */
  has(element: T): boolean {
    return flagOf(this[NODE_REF_SYMBOL], element).node !== undefined
  }

  /** Number of elements. */
  get size(): number {
    return this[NODE_REF_SYMBOL].places.count(NodeKind.Flag)
  }

  /** The elements, in the same order on every replica. */
  get values(): ReadonlyArray<T> {
    return readKeysWithMutationCheck(this[NODE_REF_SYMBOL], NodeKind.Flag) as ReadonlyArray<T> // written as T
  }

  [Symbol.iterator](): IterableIterator<T> {
    return this.values.values()
  }
}

function flagOf(set: NodeRef, element: unknown): NodeRef {
  return set.child(nodeName(NodeKind.Flag, set.draft.codec.encodeKey(element, "element")))
}
