import type { WriterId } from "./version.ts"

/**
 * The hybrid logical clock timestamp of one replicated write. The writer id breaks ties, so no two writes
 * have the same timestamp.
 */
export interface HlcTimestamp {
  /** Milliseconds since the Unix epoch. */
  readonly ms: number
  /** Logical counter that orders writes within one millisecond. */
  readonly count: number
  readonly writer: WriterId
}

/** Orders timestamps by time, then by logical counter, then by writer id. */
export function compareHlcTimestamps(a: HlcTimestamp, b: HlcTimestamp): number {
  return a.ms - b.ms || a.count - b.count || (a.writer < b.writer ? -1 : a.writer > b.writer ? 1 : 0)
}

/** Default maximum offset between two replicas' clocks. CockroachDB uses the same value. */
export const DEFAULT_CLOCK_ERROR_MS = 500

/**
 * A hybrid logical clock (Kulkarni et al. 2014). The clock stays close to the wall clock and ahead of every
 * timestamp it has observed. An overwrite therefore gets a later timestamp than the value it saw, regardless
 * of the wall clock.
 */
export class HybridClock {
  readonly #writer: WriterId
  readonly #clockErrorMs: number
  #ms = 0
  #count = 0

  constructor(writer: WriterId, options: { readonly clockErrorMs?: number } = {}) {
    this.#writer = writer
    this.#clockErrorMs = options.clockErrorMs ?? DEFAULT_CLOCK_ERROR_MS
  }

  /** The latest time that this clock has issued or observed. */
  get ms(): number {
    return this.#ms
  }

  /**
   * Moves this hybrid clock back to `wallMs` if it is more than `clockErrorMs` ahead of `wallMs`. That can
   * happen after the system's wall clock was set back.
   */
  correct(wallMs: number): void {
    if (this.isTooFarAhead(this, wallMs)) this.#ms = Math.floor(wallMs)
  }

  /** Returns the timestamp for the next record. */
  tick(wallMs: number): HlcTimestamp {
    const ms = Math.floor(wallMs)
    this.#count = ms > this.#ms ? 0 : this.#count + 1
    this.#ms = Math.max(ms, this.#ms)
    return { ms: this.#ms, count: this.#count, writer: this.#writer }
  }

  /**
   * Returns whether `stamp` is more than `clockErrorMs` ahead of the wall clock. Passing such a timestamp to
   * `observe` would push this clock into the future. The error would then spread to the clocks of all peers.
   */
  isTooFarAhead(stamp: Pick<HlcTimestamp, "ms">, wallMs: number): boolean {
    return stamp.ms > wallMs + this.#clockErrorMs
  }

  /** Advances the clock so that all future timestamps are later than the given one. */
  observe({ ms, count }: Pick<HlcTimestamp, "ms" | "count">): void {
    if (ms < this.#ms || (ms === this.#ms && count <= this.#count)) return
    this.#ms = ms
    this.#count = count
  }
}
