import { invariant } from "@lockstep/core"
import type { TermPositionRange } from "./message.ts"
import type { JournalRecord } from "./record.ts"

/**
 * A record together with its encoding, as shipped to backups and stored in the journal. At the primary that has
 * created it, `record` has whole rows where `bytes` has deltas.
 */
export interface EncodedRecord {
  readonly record: JournalRecord
  readonly bytes: Buffer
}

/** A record in memory. */
interface Slot {
  /** The decoded record. Dropped by `settle()`, because it takes about ten times the memory of its bytes. */
  record: JournalRecord | undefined
  readonly bytes: Buffer
}

/**
 * Maximum number of recent terms for which the history remembers the range of record positions. A replica
 * that has none of the remembered terms in common with the primary must fetch a checkpoint.
 */
const SPANS_MAX = 64

/**
 * The most recent records of a replica, kept in memory. Older records are available only through a
 * checkpoint.
 */
export class RecordHistory {
  /**
   * The position just before the first record in memory. Records up to this position are available only
   * through a checkpoint.
   */
  #before: number
  #records: Array<Slot> = []
  #spans: ReadonlyArray<TermPositionRange>
  #unsettledBytes = 0

  /**
   * Creates an empty history that starts after position `before`. `spans` gives the terms of the records up
   * to that position.
   */
  constructor(before = 0, spans: ReadonlyArray<TermPositionRange> = []) {
    this.#before = before
    this.#spans = spans
  }

  /** The position of the last record, or 0 if there is none. */
  get last(): number {
    return this.#before + this.#records.length
  }

  /** The term of the last record, or 0 if there is none. */
  get lastTerm(): number {
    return this.#spans.at(-1)?.term ?? 0
  }

  /** The position of the first record in memory, or of the next record if none is in memory. */
  get first(): number {
    return this.#before + 1
  }

  /** The size of the records that are not committed yet. */
  get unsettledBytes(): number {
    return this.#unsettledBytes
  }

  get spans(): ReadonlyArray<TermPositionRange> {
    return this.#spans
  }

  /**
   * For each term, returns the range of positions of the records that were created in that term. Records
   * after `position` are left out.
   */
  spansUpTo(position: number): ReadonlyArray<TermPositionRange> {
    const spans: Array<TermPositionRange> = []
    let start = 0
    for (const { term, last } of this.#spans) {
      if (start >= position) break
      spans.push({ term, last: Math.min(last, position) })
      start = last
    }
    return spans
  }

  /**
   * Returns the decoded record at `position`. Returns undefined if the record is not in memory, or if
   * `settle()` has dropped its decoded form.
   */
  at(position: number): JournalRecord | undefined {
    return this.#slotAt(position)?.record
  }

  /**
   * Returns the record at `position`, and drops its decoded form from memory so that only its bytes remain.
   * Called when the record is committed. Returns undefined if the decoded form was already dropped.
   */
  settle(position: number): EncodedRecord | undefined {
    const kept = this.#slotAt(position)
    if (kept?.record === undefined) return undefined
    const { record, bytes } = kept
    kept.record = undefined
    this.#unsettledBytes -= bytes.length
    return { record, bytes }
  }

  append({ record, bytes }: EncodedRecord): void {
    const { position, term } = record
    invariant(position === this.last + 1, "journal records must be appended at consecutive positions")
    invariant(
      term >= this.lastTerm,
      "a journal record's election term must not be lower than the previous record's term",
    )
    this.#records.push({ record, bytes })
    this.#unsettledBytes += bytes.length
    const kept = this.lastTerm === term ? this.#spans.slice(0, -1) : this.#spans.slice(1 - SPANS_MAX)
    this.#spans = [...kept, { term, last: position }]
  }

  /** Returns the encoded records from `position` onwards, up to about `bytesMax` in total. */
  from(position: number, bytesMax: number): ReadonlyArray<Buffer> {
    const taken: Array<Buffer> = []
    let size = 0
    for (let at = position; at <= this.last && size < bytesMax; at++) {
      const bytes = this.#slotAt(at)?.bytes
      if (bytes === undefined) break
      taken.push(bytes)
      size += bytes.length
    }
    return taken
  }

  /** Returns the total size of the in-memory records up to `position`. */
  bytesUpTo(position: number): number {
    let sum = 0
    for (let at = this.first; at <= position; at++) sum += this.#slotAt(at)?.bytes.length ?? 0
    return sum
  }

  /** Discards all records after `position`. */
  truncate(position: number): void {
    invariant(position >= this.#before, "checkpointed records must not be truncated")
    for (const { bytes } of this.#records.splice(position - this.#before))
      this.#unsettledBytes -= bytes.length
    this.#spans = this.spansUpTo(position)
  }

  /** Frees the records up to position `upTo` from memory. */
  trim(upTo: number): void {
    const count = Math.min(upTo, this.last) - this.#before
    if (count <= 0) return
    this.#records.splice(0, count)
    this.#before += count
  }

  /**
   * Returns the last position up to which this replica and another replica have identical records. `others`
   * lists, for each term, the positions of the other replica's records from that term. Comparing these ranges
   * is enough, because a single primary creates all records of a term. Each replica remembers only recent
   * terms, and the result is undefined if those terms do not reach back far enough.
   */
  commonPrefixWith(others: ReadonlyArray<TermPositionRange>): number | undefined {
    for (const [i, { term, last }] of [...this.#spans.entries()].toReversed()) {
      const other = others.find((span) => span.term === term)
      if (other !== undefined) return Math.min(last, other.last)
      if (i === 0 && this.#spans.length === SPANS_MAX) return undefined
    }
    return others.length === SPANS_MAX && this.last > 0 ? undefined : 0
  }

  #slotAt(position: number): Slot | undefined {
    return this.#records[position - this.#before - 1]
  }
}
