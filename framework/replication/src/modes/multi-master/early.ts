import type { Dot, VersionVector, Writer } from "../../crdt/version.ts"
import type { Written } from "./record.ts"

/** How far a buffered record may be ahead of its writer's last applied one. The rest is requested again. */
const WINDOW = 16_384

/**
 * The causal buffer: records that arrived before their causes. Each writer has its own window, so the record
 * that can be applied next always fits, whatever else waits.
 */
export class Early {
  readonly #records = new Map<Writer, Map<number, Written>>()
  readonly #window: number
  #size = 0

  constructor(window = WINDOW) {
    this.#window = window
  }

  get isEmpty(): boolean {
    return this.#size === 0
  }

  /** What is applied, and up to the last record of each writer that waits here. */
  received(applied: VersionVector): VersionVector {
    const received = applied.copy()
    for (const records of this.#records.values())
      for (const { record } of records.values()) received.raise(record.dot)
    return received
  }

  /** What is applied, or will be even if nothing else comes. */
  due(applied: VersionVector): VersionVector {
    const due = applied.copy()
    for (let next = this.#next(due); next !== undefined; next = this.#next(due)) due.advance(next.record.dot)
    return due
  }

  fits({ writer, seq }: Dot, applied: VersionVector): boolean {
    return seq <= applied.last(writer) + this.#window
  }

  add(written: Written): void {
    const { writer, seq } = written.record.dot
    const records = this.#records.get(writer) ?? new Map<number, Written>()
    if (records.has(seq)) return
    this.#records.set(writer, records.set(seq, written))
    this.#size++
  }

  /** Takes out a record that can be applied now, if there is one. */
  take(applied: VersionVector): Written | undefined {
    const written = this.#next(applied)
    if (written === undefined) return undefined
    const { writer, seq } = written.record.dot
    const records = this.#records.get(writer)
    records?.delete(seq)
    this.#size--
    if (records?.size === 0) this.#records.delete(writer)
    return written
  }

  #next(applied: VersionVector): Written | undefined {
    for (const [writer, records] of this.#records) {
      const written = records.get(applied.last(writer) + 1)
      if (written !== undefined && isNext(written, applied)) return written
    }
    return undefined
  }

  /** Lets go of what has come another way meanwhile. */
  drop(applied: VersionVector): void {
    for (const [writer, records] of this.#records) {
      for (const seq of records.keys()) if (seq <= applied.last(writer) && records.delete(seq)) this.#size--
      if (records.size === 0) this.#records.delete(writer)
    }
  }
}

/** Whether all that a record has seen is applied, and nothing of its writer is missing before it. */
export function isNext({ record: { dot, after } }: Written, applied: VersionVector): boolean {
  return dot.seq === applied.last(dot.writer) + 1 && applied.covers(after)
}
