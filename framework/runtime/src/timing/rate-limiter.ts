/** A token bucket that allows `perSecond` operations per second, in bursts of up to `burst`. */
export class RateLimiter {
  readonly #perSecond: number
  readonly #burst: number
  #tokens: number
  #refilledAtMs: number

  constructor(perSecond: number, nowMs = performance.now(), burst = perSecond) {
    this.#perSecond = perSecond
    this.#burst = burst
    this.#tokens = burst
    this.#refilledAtMs = nowMs
  }

  /** Takes one token. Returns false if the rate limit is exceeded. */
  take(nowMs = performance.now()): boolean {
    const refill = ((nowMs - this.#refilledAtMs) / 1000) * this.#perSecond
    this.#tokens = Math.min(this.#burst, this.#tokens + Math.max(0, refill))
    this.#refilledAtMs = nowMs
    if (this.#tokens < 1) return false
    this.#tokens--
    return true
  }
}
