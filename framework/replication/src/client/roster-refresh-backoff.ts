/**
 * Initial minimum interval between roster reads. Doubles up to `REFRESH_MS_MAX` while the roster is
 * unchanged.
 */
const REFRESH_MS = 100
const REFRESH_MS_MAX = 2000

/**
 * Limits how often a client rereads the roster (the list of the group's replicas), with exponential backoff.
 * A client rereads the roster when a reply mentions a newer roster version, or when no replica responds. A
 * faulty replica could cause constant rereads in either way. The delay therefore grows as long as the rereads
 * find no new roster.
 */
export class RosterRefreshBackoff {
  #nextMs = 0
  #waitMs = REFRESH_MS

  /**
   * Returns true if the backoff delay has passed and the client may reread the roster now. In that case, also
   * starts the next, longer delay.
   */
  tryRefresh(nowMs: number): boolean {
    if (nowMs < this.#nextMs) return false
    this.#nextMs = nowMs + this.#waitMs
    this.#waitMs = Math.min(2 * this.#waitMs, REFRESH_MS_MAX)
    return true
  }

  /** Resets the backoff. Call it when a new roster was found. */
  reset(): void {
    this.#nextMs = 0
    this.#waitMs = REFRESH_MS
  }
}
