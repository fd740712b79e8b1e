/** A token bucket that allows `perSecond` operations per second, in bursts of up to the same number. */
export class RateLimiter {
  readonly #perSecond: number
  #tokens: number
  #refilledAtMs: number

  constructor(perSecond: number, nowMs = performance.now()) {
    this.#perSecond = perSecond
    this.#tokens = perSecond
    this.#refilledAtMs = nowMs
  }

  /** Takes one token. Returns false if the rate limit is exceeded. */
  take(nowMs = performance.now()): boolean {
    const refill = ((nowMs - this.#refilledAtMs) / 1000) * this.#perSecond
    this.#tokens = Math.min(this.#perSecond, this.#tokens + Math.max(0, refill))
    this.#refilledAtMs = nowMs
    if (this.#tokens < 1) return false
    this.#tokens--
    return true
  }
}
