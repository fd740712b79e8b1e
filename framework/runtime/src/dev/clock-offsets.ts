import type { Entry } from "@lockstep/core"

/**
 * Offsets that are added to the timestamps of log entries, so that tests can move time forward with
 * `advance()`. Each offset applies from a given log position onwards. All replicas that share this object
 * therefore see the same timestamp for an entry, regardless of when they read it.
 */
export class ClockOffsets {
  readonly #steps = new Map<number, Array<{ readonly after: number; readonly ns: bigint }>>()

  /** Adds `ms` to the timestamps of all entries after position `after` in the partition. */
  advance(partition: number, after: number, ms: number): void {
    const steps = this.#steps.get(partition) ?? []
    const ns = (steps.at(-1)?.ns ?? 0n) + BigInt(Math.round(ms * 1e6))
    this.#steps.set(partition, [...steps, { after, ns }])
  }

  entries(partition: number, entries: ReadonlyArray<Entry>): ReadonlyArray<Entry> {
    const steps = this.#steps.get(partition)
    if (steps === undefined) return entries
    return entries.map((entry) => {
      const ns = steps.findLast(({ after }) => entry.seq > after)?.ns ?? 0n
      return { seq: entry.seq, source: entry.source, payload: entry.payload, timeNs: entry.timeNs + ns }
    })
  }
}
