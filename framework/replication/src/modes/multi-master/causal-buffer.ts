import type { Dot, VersionVector, WriterId } from "../../crdt/version.ts"
import type { EncodedRecord } from "./record.ts"

/**
 * How far ahead of the applied records the buffer accepts records, per writer. If a writer's last applied
 * record has sequence number s, the buffer accepts that writer's records up to s + `WINDOW`. A record with a
 * higher number is dropped and requested again later.
 */
const WINDOW = 16_384

/**
 * Buffers records that arrived before their causal dependencies. The capacity limit applies to each writer
 * separately, as a window of sequence numbers. The buffer therefore always has room for the record that can
 * be applied next.
 */
export class CausalBuffer {
  readonly #records = new Map<WriterId, Map<number, EncodedRecord>>()
  readonly #window: number
  #size = 0

  constructor(window = WINDOW) {
    this.#window = window
  }

  get isEmpty(): boolean {
    return this.#size === 0
  }

  /**
   * Returns a version vector with the highest sequence number received from each writer, counting both the
   * `applied` records and the buffered records.
   */
  received(applied: VersionVector): VersionVector {
    const received = applied.copy()
    for (const records of this.#records.values())
      for (const { record } of records.values()) received.raise(record.dot)
    return received
  }

  /**
   * Returns the version vector that the replica would reach if it started at `applied` and applied as many
   * buffered records as their causal dependencies allow. Does not change the buffer.
   */
  due(applied: VersionVector): VersionVector {
    const due = applied.copy()
    for (let next = this.#findReady(due); next !== undefined; next = this.#findReady(due))
      due.advance(next.record.dot)
    return due
  }

  fits({ writer, seq }: Dot, applied: VersionVector): boolean {
    return seq <= applied.last(writer) + this.#window
  }

  add(written: EncodedRecord): void {
    const { writer, seq } = written.record.dot
    const records = this.#records.get(writer) ?? new Map<number, EncodedRecord>()
    if (records.has(seq)) return
    this.#records.set(writer, records.set(seq, written))
    this.#size++
  }

  /** Removes and returns a record that can be applied now, if there is one. */
  takeReady(applied: VersionVector): EncodedRecord | undefined {
    const written = this.#findReady(applied)
    if (written === undefined) return undefined
    const { writer, seq } = written.record.dot
    const records = this.#records.get(writer)
    records?.delete(seq)
    this.#size--
    if (records?.size === 0) this.#records.delete(writer)
    return written
  }

  #findReady(applied: VersionVector): EncodedRecord | undefined {
    for (const [writer, records] of this.#records) {
      const written = records.get(applied.last(writer) + 1)
      if (written !== undefined && isCausallyReady(written, applied)) return written
    }
    return undefined
  }

  /** Drops buffered records that were already applied by another route, such as a checkpoint merge. */
  dropApplied(applied: VersionVector): void {
    for (const [writer, records] of this.#records) {
      for (const seq of records.keys()) if (seq <= applied.last(writer) && records.delete(seq)) this.#size--
      if (records.size === 0) this.#records.delete(writer)
    }
  }
}

/**
 * Whether a record can be applied: it is its writer's next record, and all its causal dependencies are
 * applied.
 */
export function isCausallyReady({ record: { dot, after } }: EncodedRecord, applied: VersionVector): boolean {
  return dot.seq === applied.last(dot.writer) + 1 && applied.covers(after)
}
