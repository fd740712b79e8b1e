import type { Entry } from "@lockstep/core"

/**
 * Offsets added to log timestamps to implement `advance()` in development. Each applies from a log position
 * onwards, so replicas that share this object see the same time whenever they read an entry.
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
