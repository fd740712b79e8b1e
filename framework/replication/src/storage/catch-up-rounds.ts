const ROUND = { rowsMax: 2000, countMax: 5, intervalMs: 500 }

/**
 * Decides when a partition that prepares a split takes checkpoints. A divider sees only checkpoints, and many rows may
 * have changed since the last one. So the replica takes one before the scan, and further ones after it. It is prepared
 * once a checkpoint is small, or the callers have changed rows too quickly for that.
 */
export class CatchUpRounds {
  #mayScan = false
  #hasConverged = false
  /** The number of checkpoints since the divider first caught up. */
  #count: number | undefined
  #lastRows = Infinity
  #requestedMs = -Infinity

  get mayScan(): boolean {
    return this.#mayScan
  }

  get hasConverged(): boolean {
    return this.#hasConverged
  }

  /** Call it for every checkpoint, with the number of its changed rows. */
  taken(rows: number): void {
    this.#mayScan = true
    if (this.#count === undefined || rows > ROUND.rowsMax) this.#requestedMs = -Infinity
    if (this.#count !== undefined) [this.#count, this.#lastRows] = [this.#count + 1, rows]
  }

  /** Call it whenever the divider has nothing to do. Returns whether to request a checkpoint. */
  isDue(hasCaughtUp: boolean, nowMs: number): boolean {
    if (!hasCaughtUp && this.#mayScan) return false
    if (hasCaughtUp) this.#count ??= 0
    this.#hasConverged ||= this.#lastRows <= ROUND.rowsMax || (this.#count ?? 0) >= ROUND.countMax
    if (nowMs < this.#requestedMs + ROUND.intervalMs) return false
    this.#requestedMs = nowMs
    return true
  }
}
