import { Converging, SITE } from "./converging.ts"
import { Kind } from "./kind.ts"

/** A whole number that everybody may add to, and subtract from: no addition is lost, and none counts twice. */
export class PNCounter extends Converging {
  constructor() {
    super(Kind.Counter)
  }

  /** Adds a whole number, which may be negative. */
  add(amount: number | bigint = 1): void {
    if (typeof amount === "number" && !Number.isSafeInteger(amount))
      throw new TypeError(
        `a PNCounter adds whole numbers up to 2^53 − 1, not ${String(amount)}: give a bigint`,
      )
    this[SITE].add(BigInt(amount))
  }

  /** Throws a RangeError beyond ±(2^53 − 1), where numbers are not exact: see {@link exact}. */
  get value(): number {
    const { exact } = this
    const value = Number(exact)
    if (Number.isSafeInteger(value)) return value
    throw new RangeError(`a PNCounter is ${exact}, which no number is exactly: read its \`exact\``)
  }

  /** The value, however large it is. */
  get exact(): bigint {
    return this[SITE].parts.total
  }
}
