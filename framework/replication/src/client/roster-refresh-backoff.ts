/**
 * Initial minimum interval between roster reads. Doubles up to `REFRESH_MS_MAX` while the roster is
 * unchanged.
 */
const REFRESH_MS = 100
const REFRESH_MS_MAX = 2000

/**
 * Rate-limits roster reads, with exponential backoff. A client rereads the roster when a reply has a later
 * epoch or no replica responds. A faulty replica can cause either at will, so fruitless reads must become
 * rare.
 */
export class RosterRefreshBackoff {
  #nextMs = 0
  #waitMs = REFRESH_MS

  /** Returns whether the roster may be read now, and if so extends the backoff. */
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
