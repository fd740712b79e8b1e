import type { Entry } from "@lockstep/core"

/** How far commands are ahead of the log's clock, from which entry on. Replicas that share it agree, whenever they read an entry. */
export class TimeAhead {
  readonly #steps = new Map<number, Array<{ readonly after: number; readonly ns: bigint }>>()

  /** Entries of this partition behind that one are so much later, milliseconds. */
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
