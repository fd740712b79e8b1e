/**
 * Tells a queue from an outage, as CoDel (RFC 8289) does. An outage delays all requests that are in flight, but not
 * the next ones. A queue also delays a request that was sent after a slow one had been answered.
 */
export class StandingDelay {
  #ms = 0
  #roundMs = 0
  #roundEndMs = Number.NEGATIVE_INFINITY

  /** The lesser delay of the last two round trips that did not overlap. */
  get ms(): number {
    return this.#ms
  }

  add(sentMs: number, nowMs: number): void {
    if (sentMs < this.#roundEndMs) return
    this.#ms = Math.min(this.#roundMs, nowMs - sentMs)
    this.#roundMs = nowMs - sentMs
    this.#roundEndMs = nowMs
  }
}
