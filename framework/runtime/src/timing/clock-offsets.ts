import type { Entry } from "@lockstep/core"

/** The time by which one partition's entries are shifted. */
interface ShiftedLog {
  /** The highest position that any replica has read. */
  read: number
  readonly steps: Array<{ readonly after: number; readonly ns: bigint }>
}

/**
 * Moves the time of one group forward, so that tests need not wait. A step shifts only the entries that no replica
 * has read yet. All replicas that share this object therefore see the same timestamp for an entry.
 */
export class ClockOffsets {
  readonly skipped = new SkippedTime()
  readonly #logs = new Map<number, ShiftedLog>()
  readonly #listeners = new Set<() => void>()
  #aheadNs = 0n
  #aheadMs = 0

  /** Returns the shifted wall clock, in whole milliseconds. */
  readonly now = (): number => Date.now() + this.#aheadMs

  advance(ms: number): void {
    this.#aheadNs += BigInt(Math.round(ms * 1e6))
    this.#aheadMs = Number(this.#aheadNs / 1_000_000n)
    for (const { read, steps } of this.#logs.values()) steps.push({ after: read, ns: this.#aheadNs })
    for (const listener of this.#listeners) listener()
  }

  /** Calls `listener` after each step. Returns a function that unsubscribes. */
  onAdvance(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  entries(partition: number, entries: ReadonlyArray<Entry>): ReadonlyArray<Entry> {
    const log = this.#logs.get(partition) ?? { read: 0, steps: [{ after: 0, ns: this.#aheadNs }] }
    this.#logs.set(partition, log)
    log.read = Math.max(log.read, entries.at(-1)?.seq ?? 0)
    if (this.#aheadNs === 0n) return entries
    return entries.map((entry) => {
      const ns = log.steps.findLast(({ after }) => entry.seq > after)?.ns ?? 0n
      return { seq: entry.seq, source: entry.source, payload: entry.payload, timeNs: entry.timeNs + ns }
    })
  }
}

/**
 * The periods that a test has skipped. A run that ends within one is retained from the period's end, or else a test
 * that skips a month could not read the result of a run that took a week.
 */
export class SkippedTime {
  readonly #periods: Array<{ readonly fromMs: number; readonly toMs: number }> = []

  /** Call this before the time moves, so that it changes nothing that a faster replica has already decided. */
  add(fromMs: number, toMs: number): void {
    this.#periods.push({ fromMs, toMs })
  }

  readonly retainedFromMs = (endedMs: number): number =>
    this.#periods.reduce((ms, { fromMs, toMs }) => (fromMs <= ms && ms < toMs ? toMs : ms), endedMs)
}
