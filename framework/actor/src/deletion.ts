import { bucketOf, ByteReader, ByteWriter, STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import { IdempotencyCache, type KeyRetention } from "./idempotency-cache.ts"

/** Stands in for the row of a deleted actor in a list of changes. Test with {@link isDeletedRow}. */
export const DELETED_ROW: Uint8Array = new Uint8Array(0)

/** Whether these bytes mean that the row is to be removed. No stored row is empty. */
export function isDeletedRow(bytes: Uint8Array): boolean {
  return bytes.length === 0
}

/**
 * A tombstone is the row of a deleted actor whose idempotency keys have not expired. It starts like the row of
 * a frozen actor of version 0, which no class has. An earlier version of Lockstep therefore keeps it and
 * refuses all calls.
 */
const TOMBSTONE_PREFIX = Buffer.from("\u0000\u0001\u0014the actor is deleted", "latin1")
/** Tombstones expire on a full minute, so that a replica searches for expired ones at most once a minute. */
const EXPIRY_STEP_MS = 60_000

/**
 * Returns what remains of a deleted actor: a tombstone, or {@link DELETED_ROW} if it has no idempotency keys.
 * Removes the expired keys from `answers`.
 */
export function rowOfDeletedActor(
  answers: IdempotencyCache | undefined,
  retention: KeyRetention,
): Uint8Array {
  const expiresMs = answers?.removeExpired(retention)
  if (answers === undefined || expiresMs === undefined) return DELETED_ROW
  return tombstoneOf(Math.ceil(expiresMs / EXPIRY_STEP_MS) * EXPIRY_STEP_MS, answers.encoded)
}

/** A primary also lists discarded pages in a tombstone. */
export function tombstoneOf(expiresMs: number, contents: Uint8Array): Uint8Array {
  const writer = new ByteWriter(256)
  writer.raw(TOMBSTONE_PREFIX)
  writer.varint(expiresMs)
  writer.raw(contents)
  return writer.take()
}

/** Whether a row of an actor with plain fields is a tombstone. Not for the rows of CRDT actors. */
export function isTombstone(row: Uint8Array): boolean {
  return row[0] === 0 && TOMBSTONE_PREFIX.equals(row.subarray(0, TOMBSTONE_PREFIX.length))
}

/** Returns the idempotency keys in a tombstone. */
export function answersInTombstone(row: Uint8Array): IdempotencyCache {
  return new IdempotencyCache(new Uint8Array(contentsOfTombstone(row)))
}

export function contentsOfTombstone(row: Uint8Array): Uint8Array {
  const reader = new ByteReader(row.subarray(TOMBSTONE_PREFIX.length))
  reader.varint()
  return reader.raw(reader.remaining)
}

/**
 * The tombstones among a set of rows, with the times at which they expire. A partition may have millions, so their ids
 * are kept as bytes outside the heap, by checkpoint bucket.
 */
export class TombstoneIndex {
  #buckets: Array<TombstoneBucket | undefined> = []
  #size = 0
  /** No tombstone expires before this time. */
  #earliestMs = Number.POSITIVE_INFINITY

  get size(): number {
    return this.#size
  }

  /** `bucket` is the id's bucket, if the caller knows it. */
  has(id: string, bucket?: number): boolean {
    return this.#size > 0 && this.#buckets[bucket ?? bucketOf(id)]?.has(id) === true
  }

  *ids(): Generator<string> {
    for (const bucket of this.#buckets) yield* bucket?.idsExpiredBy(Number.POSITIVE_INFINITY) ?? NONE
  }

  /** Records the new value of a row, whether or not it is a tombstone. */
  update(id: string, row: Uint8Array | undefined): void {
    const isAdded = row !== undefined && isTombstone(row)
    if (!isAdded && this.#size === 0) return
    const index = bucketOf(id)
    if (this.#buckets[index]?.delete(id) === true) this.#size--
    if (isAdded) {
      const expiresMs = new ByteReader(row.subarray(TOMBSTONE_PREFIX.length)).varint()
      if (this.#buckets.length === 0) this.#buckets = Array.from({ length: STATE_TREE_BUCKET_COUNT })
      ;(this.#buckets[index] ??= new TombstoneBucket()).add(id, expiresMs)
      this.#earliestMs = Math.min(this.#earliestMs, expiresMs)
      this.#size++
    } else if (this.#buckets[index]?.isEmpty === true) this.#buckets[index] = undefined
  }

  /**
   * Returns the ids of up to `countMax` expired tombstones. They stay in the index until they are updated. The choice
   * does not depend on the order in which they were added.
   */
  expired(nowMs: number, countMax = Number.POSITIVE_INFINITY): ReadonlyArray<string> {
    if (nowMs < this.#earliestMs) return NONE
    const ids: Array<string> = []
    let earliestMs = Number.POSITIVE_INFINITY
    for (const bucket of this.#buckets) {
      if (bucket === undefined) continue
      for (const id of bucket.idsExpiredBy(nowMs).toSorted()) if (ids.push(id) >= countMax) return ids
      earliestMs = Math.min(earliestMs, bucket.earliestMs)
    }
    this.#earliestMs = earliestMs
    return ids
  }
}

/** A list of records, each with an id in UTF-8 between two marks, and a time. UTF-8 never contains a mark. */
class TombstoneBucket {
  /** No tombstone of this bucket expires before this time. */
  earliestMs = Number.POSITIVE_INFINITY
  #bytes: Buffer = Buffer.alloc(0)
  #length = 0

  get isEmpty(): boolean {
    return this.#length === 0
  }

  has(id: string): boolean {
    return this.#find(markedId(id)) >= 0
  }

  add(id: string, expiresMs: number): void {
    const marked = markedId(id)
    const length = this.#length + marked.length + TIME_BYTES
    if (length > this.#bytes.length) this.#resize(length)
    this.#bytes.set(marked, this.#length)
    this.#length = this.#bytes.writeDoubleLE(expiresMs, length - TIME_BYTES)
    this.earliestMs = Math.min(this.earliestMs, expiresMs)
  }

  delete(id: string): boolean {
    const marked = markedId(id)
    const [at, size] = [this.#find(marked), marked.length + TIME_BYTES]
    if (at < 0) return false
    this.#bytes.copyWithin(at, at + size, this.#length)
    this.#length -= size
    if (2 * this.#length < this.#bytes.length) this.#resize(this.#length)
    return true
  }

  idsExpiredBy(nowMs: number): ReadonlyArray<string> {
    if (nowMs < this.earliestMs) return NONE
    const ids: Array<string> = []
    this.earliestMs = Number.POSITIVE_INFINITY
    for (let start = 0; start < this.#length;) {
      const end = this.#bytes.indexOf(Mark.End, start)
      const expiresMs = this.#bytes.readDoubleLE(end + 1)
      if (expiresMs <= nowMs) ids.push(this.#bytes.toString("utf8", start + 1, end))
      this.earliestMs = Math.min(this.earliestMs, expiresMs)
      start = end + 1 + TIME_BYTES
    }
    return ids
  }

  /** A row's id is longer than a time, so no match can begin inside one. */
  #find(marked: Buffer): number {
    const at = this.#bytes.indexOf(marked)
    return at + marked.length < this.#length ? at : -1
  }

  #resize(length: number): void {
    const bytes = Buffer.alloc(Math.ceil(1.25 * length))
    this.#bytes.copy(bytes, 0, 0, this.#length)
    this.#bytes = bytes
  }
}

const Mark = { Start: 0xfe, End: 0xff } as const
const TIME_BYTES = 8
const NONE: ReadonlyArray<never> = []

function markedId(id: string): Buffer {
  const bytes = Buffer.from(` ${id} `)
  bytes[0] = Mark.Start
  bytes[bytes.length - 1] = Mark.End
  return bytes
}
