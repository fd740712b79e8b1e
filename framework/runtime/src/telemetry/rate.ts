/** A token bucket that allows `perSecond` operations per second, in bursts of up to the same number. */
export class Rate {
  readonly #perSecond: number
  #left: number
  #atMs: number

  constructor(perSecond: number, nowMs = performance.now()) {
    this.#perSecond = perSecond
    this.#left = perSecond
    this.#atMs = nowMs
  }

  /** Takes one token. Returns false if the rate limit is exceeded. */
  take(nowMs = performance.now()): boolean {
    const grown = ((nowMs - this.#atMs) / 1000) * this.#perSecond
    this.#left = Math.min(this.#perSecond, this.#left + Math.max(0, grown))
    this.#atMs = nowMs
    if (this.#left < 1) return false
    this.#left--
    return true
  }
}
