const FACTOR_MAX = 8

/**
 * Spaces out the copies of a replica's entry that has not appeared in the log. While other entries arrive, the log is
 * slow or the replica is behind, and a copy would make that worse. A silent log may have lost the entry.
 */
export class AppendBackoff {
  #factor = 1
  #skipped = 0
  #seq = 0

  /** Call this at each retry interval, with the replica's position. Returns whether to send a copy. */
  isDue(seq: number): boolean {
    if (seq === this.#seq) this.reset()
    this.#seq = seq
    if (++this.#skipped < this.#factor) return false
    this.#skipped = 0
    this.#factor = Math.min(2 * this.#factor, FACTOR_MAX)
    return true
  }

  /** The entry has appeared. */
  reset(): void {
    this.#factor = 1
  }
}
