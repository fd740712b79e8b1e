/**
 * An approximate LRU cache. Each value has a weight, such as its size, and the cache limits the total weight.
 * The most recently used entries are never evicted, as long as they weigh at most half the limit together.
 *
 * The cache keeps a young and an old Map, and evicts the old Map as a whole. An exact LRU cache would delete
 * and reinsert an entry on every access. A Map that changes so often keeps removed entries in memory until a
 * full garbage collection.
 */
export class ApproximateLruCache<Key, Value extends object> {
  readonly #generationMax: number
  readonly #weigh: (value: Value) => number
  readonly #renew: ((value: Value) => Value) | undefined
  #young = new Map<Key, Value>()
  #old = new Map<Key, Value>()
  /**
   * The sum of the weights of the values added to `#young`. When it reaches half the cache's limit, `#young`
   * replaces `#old` and a new `#young` starts.
   */
  #weight = 0

  /** `renew` replaces a value that outlives its generation, so that it need not retain that generation's memory. */
  constructor(weightMax: number, weigh: (value: Value) => number, renew?: (value: Value) => Value) {
    this.#renew = renew
    this.#generationMax = weightMax / 2
    this.#weigh = weigh
  }

  get(key: Key): Value | undefined {
    const young = this.#young.get(key)
    if (young !== undefined) return young
    const old = this.#old.get(key)
    if (old === undefined) return undefined
    const value = this.#renew?.(old) ?? old
    this.set(key, value)
    return value
  }

  delete(key: Key): void {
    this.#young.delete(key)
    this.#old.delete(key)
  }

  /** Evicts the old generation. */
  shrink(): void {
    this.#weight = 0
    this.#old = this.#young
    this.#young = new Map()
  }

  /** Stores the value. Call it again whenever the value's weight changes. */
  set(key: Key, value: Value): void {
    this.#young.set(key, value)
    this.#weight += this.#weigh(value)
    if (this.#weight >= this.#generationMax) this.shrink()
  }
}
