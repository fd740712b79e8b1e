import type { Writer } from "./version.ts"

/** When something was written, as far as clocks can say, and by whom: no two records have the same. */
export interface Stamp {
  /** Since 1970. */
  readonly ms: number
  /** Tells apart what was written in one millisecond. */
  readonly count: number
  readonly writer: Writer
}

/** The later one is greater; of two at the same time, the one whose writer has the greater name. */
export function compareStamps(a: Stamp, b: Stamp): number {
  return a.ms - b.ms || a.count - b.count || (a.writer < b.writer ? -1 : a.writer > b.writer ? 1 : 0)
}

/** As far as two clocks may be apart. CockroachDB has chosen the same. */
export const CLOCK_ERROR_MS = 500

/**
 * A hybrid logical clock (Kulkarni et al. 2014): near the wall clock, and always ahead of everything that its owner has heard of, so whoever overwrites
 * something that it has seen has the later stamp, whatever its wall clock says.
 */
export class HybridClock {
  readonly #writer: Writer
  readonly #clockErrorMs: number
  #ms = 0
  #count = 0

  constructor(writer: Writer, options: { readonly clockErrorMs?: number } = {}) {
    this.#writer = writer
    this.#clockErrorMs = options.clockErrorMs ?? CLOCK_ERROR_MS
  }

  /** The latest time that it has stamped or heard. */
  get ms(): number {
    return this.#ms
  }

  /** Returns to the wall clock, if that was set back by more than the permitted error. */
  correct(wallMs: number): void {
    if (this.isTooFarAhead(this, wallMs)) this.#ms = Math.floor(wallMs)
  }

  /** The stamp of the next record. */
  tick(wallMs: number): Stamp {
    const ms = Math.floor(wallMs)
    this.#count = ms > this.#ms ? 0 : this.#count + 1
    this.#ms = Math.max(ms, this.#ms)
    return { ms: this.#ms, count: this.#count, writer: this.#writer }
  }

  /** Whoever took such a stamp would have to write in the future from then on, and so would everybody who hears of it. */
  isTooFarAhead(stamp: Pick<Stamp, "ms">, wallMs: number): boolean {
    return stamp.ms > wallMs + this.#clockErrorMs
  }

  /** Everything that is stamped from here on is later than this. */
  hear({ ms, count }: Pick<Stamp, "ms" | "count">): void {
    if (ms < this.#ms || (ms === this.#ms && count <= this.#count)) return
    this.#ms = ms
    this.#count = count
  }
}
