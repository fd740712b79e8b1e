/** A limit that no run reaches. Stands in for infinity, which a scenario's JSON cannot represent. */
export const EFFECTIVELY_UNLIMITED = 1_000_000_000

/**
 * A seeded pseudo-random generator. A seed gives the same sequence on every platform and in every version of Lockstep.
 * Not cryptographically secure.
 *
 * @example
 * ```ts
 * import { Random } from "lockstep/testing"
 *
 * const random = new Random(42)
 * console.log(random.integer(1, 6), random.pick(["ada", "grace"]))
 * ```
 */
export class Random {
  /** State of the sfc32 generator (Doty-Humphrey, PractRand). */
  #a: number
  #b: number
  #c: number
  #counter = 1

  /** Creates the generator for a seed. */
  constructor(seed: number | string) {
    const text = String(seed)
    this.#a = hash32(text, 0x9e3779b9)
    this.#b = hash32(text, 0x85ebca6b)
    this.#c = hash32(text, 0xc2b2ae35)
    for (let i = 0; i < 12; i++) this.bits()
  }

  /**
   * Returns an independent random generator for one subsystem. If that subsystem later draws more or fewer
   * numbers, the other subsystems still get the same numbers as before.
   */
  fork(name: string): Random {
    return new Random(`${this.bits()}/${name}`)
  }

  /** Returns a random unsigned 32-bit integer. */
  bits(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0
    this.#counter = (this.#counter + 1) | 0
    this.#a = this.#b ^ (this.#b >>> 9)
    this.#b = (this.#c + (this.#c << 3)) | 0
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0
    return sum >>> 0
  }

  /** Returns a random number from 0 (inclusive) to 1 (exclusive). */
  real(): number {
    return this.bits() / 0x1_0000_0000
  }

  /** Returns a random integer from `min` to `max`, both inclusive. */
  integer(min: number, max: number): number {
    return min + Math.floor(this.real() * (max - min + 1))
  }

  /** Returns true with the given probability. */
  chance(probability: number): boolean {
    return probability > 0 && this.real() < probability
  }

  /** Returns an exponentially distributed number with the given mean. */
  exponential(mean: number): number {
    return -Math.log(1 - this.real()) * mean
  }

  /** Returns a random element of `items`. */
  pick<Item>(items: ReadonlyArray<Item>): Item {
    const item = items[this.integer(0, items.length - 1)]
    if (item === undefined && items.length === 0)
      throw new RangeError("Random.pick() needs a non-empty array")
    return item as Item // the index is within the bounds
  }

  /** Returns a shuffled copy of `items`. */
  shuffle<Item>(items: ReadonlyArray<Item>): Array<Item> {
    const shuffled = [...items]
    for (let i = shuffled.length - 1; i > 0; i--) {
      const j = this.integer(0, i)
      const held = shuffled[i] as Item // both indices are within the bounds
      shuffled[i] = shuffled[j] as Item // both indices are within the bounds
      shuffled[j] = held
    }
    return shuffled
  }
}

/** Salted FNV-1a hash with the MurmurHash3 finaliser. */
function hash32(text: string, salt: number): number {
  let hash = 0x811c9dc5 ^ salt
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return hash ^ (hash >>> 16)
}
