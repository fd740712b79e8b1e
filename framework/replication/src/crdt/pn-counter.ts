import { incrementsOf, totalOf } from "./counter-reset.ts"
import { Crdt, NODE_REF_SYMBOL } from "./crdt.ts"
import { NodeKind } from "./node-kind.ts"

/**
 * An integer CRDT that replicas can increment and decrement concurrently. Every increment counts exactly
 * once.
 *
 * @example
 * ```ts
 * import { PNCounter } from "lockstep"
 *
 * const likes = new PNCounter() // in an actor: readonly likes = new PNCounter()
 * likes.add(5)
 * likes.add(-2)
 * console.log(likes.value) // 3
 * ```
 */
export class PNCounter extends Crdt {
  constructor() {
    super(NodeKind.Counter)
  }

  /** Adds an integer, which may be negative. */
  add(amount: number | bigint = 1): void {
    if (typeof amount === "number" && !Number.isSafeInteger(amount))
      throw new TypeError(
        `PNCounter.add() takes a safe integer, but got ${String(amount)}. Pass a bigint for amounts beyond ±(2^53 − 1).`,
      )
    incrementsOf(this[NODE_REF_SYMBOL]).add(BigInt(amount))
  }

  /** The counter's value. Throws a RangeError beyond ±(2^53 − 1): use {@link exact} for such values. */
  get value(): number {
    const { exact } = this
    const value = Number(exact)
    if (Number.isSafeInteger(value)) return value
    throw new RangeError(
      `PNCounter value ${exact} is not a safe integer. Read \`exact\` instead of \`value\`.`,
    )
  }

  /** The counter's value as a bigint, with no size limit. */
  get exact(): bigint {
    return totalOf(this[NODE_REF_SYMBOL])
  }
}
