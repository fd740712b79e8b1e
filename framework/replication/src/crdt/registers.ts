import { Unsupported } from "@lockstep/core"
import { Crdt, NODE_REF_SYMBOL } from "./crdt.ts"
import type { NodeRef } from "./draft.ts"
import { NodeKind } from "./node-kind.ts"
import { latestAssignmentOf, type LeafNode } from "./leaf-node.ts"

/**
 * Last-write-wins register: a CRDT that holds one value. Among concurrent assignments, the latest by the
 * replicas' clocks wins.
 *
 * @example
 * ```ts
 * import { LWWRegister } from "lockstep"
 *
 * const title = new LWWRegister<string>()
 * title.set("Draft")
 * console.log(title.value) // "Draft"
 * ```
 */
export class LWWRegister<T> extends Crdt {
  #lastRead: RegisterRead | undefined

  constructor() {
    super(NodeKind.LastWrite)
  }

  /** Stores a copy of `value`. Throws Unsupported if it is not data. */
  set(value: T): void {
    const ref = this[NODE_REF_SYMBOL]
    ref.assign(ref.draft.codec.encodeValue(value, "value"))
  }

  /**
   * The current value, or undefined if none was set. If a command mutates the returned value in place, the
   * mutated value is stored as if the command had called `set`.
   */
  get value(): T | undefined {
    const ref = this[NODE_REF_SYMBOL]
    const latest = latestAssignmentOf(ref.leaf.all)
    if (latest === undefined) return undefined
    if (this.#lastRead?.leaf !== ref.leaf) this.#lastRead = trackRead(ref, [String(latest.value)])
    return this.#lastRead.values[0] as T // written as T
  }
}

/**
 * Multi-value register: a CRDT that keeps all concurrently assigned values. The next `set` replaces the
 * values that it has observed.
 *
 * @example
 * ```ts
 * import { MVRegister } from "lockstep"
 *
 * const address = new MVRegister<string>()
 * address.set("home")
 * console.log(address.values) // ["home"], or several values after concurrent sets
 * ```
 */
export class MVRegister<T> extends Crdt {
  #lastRead: RegisterRead | undefined

  constructor() {
    super(NodeKind.MultiValue)
  }

  /** Stores a copy of `value`. Throws Unsupported if it is not data. */
  set(value: T): void {
    const ref = this[NODE_REF_SYMBOL]
    ref.assign(ref.draft.codec.encodeValue(value, "value"))
  }

  /**
   * The distinct current values, in the same order on every replica. Empty if none was set. If there is
   * exactly one value and a command mutates it in place, the mutated value is stored as if the command had
   * called `set`. If there are several values, a command that mutates one must also call `set`; otherwise the
   * command is rejected.
   */
  get values(): ReadonlyArray<T> {
    const ref = this[NODE_REF_SYMBOL]
    const { leaf } = ref
    if (this.#lastRead?.leaf !== leaf)
      this.#lastRead = trackRead(ref, [...new Set(leaf.all.map(({ value }) => String(value)))].toSorted())
    return [...this.#lastRead.values] as Array<T> // written as T
  }
}

/** The values that the current call has read from a register. */
interface RegisterRead {
  /** The node that the values were read from. Undefined once the call has ended. */
  leaf: LeafNode | undefined
  readonly values: ReadonlyArray<unknown>
}

function trackRead(ref: NodeRef, texts: ReadonlyArray<string>): RegisterRead {
  const { leaf } = ref
  const { codec } = ref.draft
  const values = texts.map((text) => codec.decode(text))
  const reading: RegisterRead = { leaf, values }
  if (ref.isStandalone || values.every((value) => typeof value !== "object")) return reading
  ref.draft.afterCall((call) => {
    reading.leaf = undefined
    if (call === "query" || ref.node !== leaf) return // a later `set` or `remove` wins
    if (texts.every((text, i) => codec.isUnchanged(values[i], text, "value"))) return
    if (texts.length > 1)
      throw new Unsupported(
        "a value of an MVRegister that holds several concurrent values",
        "was mutated in place, which is not supported. Call the register's set() method instead",
      )
    ref.assign(codec.encodeValue(values[0], "value"))
  })
  return reading
}
