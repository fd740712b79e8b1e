import { VersionVector } from "../../crdt/version.ts"
import type { Written } from "./record.ts"

/** Bytes of one answer to whoever asks for records, about. */
const ANSWER_BYTES = 512 * 1024
/** Bytes of records that are kept for peers that are away, at most, about. */
const RECENT_BYTES_MAX = 64 * 1024 * 1024

/** The records that peers may yet ask for, whoever made them, in the order in which they were applied here. */
export class Recent {
  /** What is not here any more. */
  #before = new VersionVector()
  #records: Array<Written> = []
  #bytes = 0
  readonly #bytesMax: number

  /** Where a checkpoint is taken after so many bytes, peers that are away for two of them fetch one. */
  constructor(checkpointEveryBytes = RECENT_BYTES_MAX) {
    this.#bytesMax = Math.min(RECENT_BYTES_MAX, 2 * checkpointEveryBytes)
  }

  get size(): number {
    return this.#records.length
  }

  /** Nothing is here of what this vector has seen. */
  startAfter(seen: VersionVector): void {
    this.#before = seen.copy()
    this.#records = []
    this.#bytes = 0
  }

  add(written: Written): void {
    if (this.#before.has(written.record.dot)) return
    this.#records.push(written)
    this.#bytes += written.bytes.length
  }

  /** Whether all that this vector lacks is still here. */
  reaches(seen: VersionVector): boolean {
    return seen.covers(this.#before)
  }

  /** What this vector lacks, in an order in which it can be applied. Undefined where that is not here any more. */
  since(
    seen: VersionVector,
  ): { readonly records: ReadonlyArray<Uint8Array>; readonly isMore: boolean } | undefined {
    if (!this.reaches(seen)) return undefined
    const records: Array<Uint8Array> = []
    let size = 0
    for (const { record, bytes } of this.#records) {
      if (seen.has(record.dot)) continue
      if (size >= ANSWER_BYTES) return { records, isMore: true }
      records.push(bytes)
      size += bytes.length
    }
    return { records, isMore: false }
  }

  /** The first record that this vector lacks, of those that are still here. */
  firstAfter(seen: VersionVector): Written | undefined {
    return this.#records.find(({ record }) => !seen.has(record.dot))
  }

  /** Lets go of what all have, and of the oldest where there is too much; never of what no checkpoint on the disk holds: whoever lacks it could not get it at all. */
  trim(kept: VersionVector, stable: VersionVector): void {
    let count = 0
    for (const { record, bytes } of this.#records) {
      if (!kept.has(record.dot) || (!stable.has(record.dot) && this.#bytes <= this.#bytesMax)) break
      this.#before.advance(record.dot)
      this.#bytes -= bytes.length
      count++
    }
    if (count > 0) this.#records.splice(0, count)
  }
}
