import { bucketOf, ByteReader, ByteWriter, PackedMap, STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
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
  #buckets: Array<PackedMap | undefined> = []
  #size = 0
  /** No tombstone expires before this time. */
  #earliestMs = Number.POSITIVE_INFINITY

  get size(): number {
    return this.#size
  }

  has(id: string): boolean {
    return this.#size > 0 && this.#buckets[bucketOf(id)]?.get(id) !== undefined
  }

  *ids(): Generator<string> {
    for (const bucket of this.#buckets) for (const [id] of bucket?.entries() ?? NONE) yield id
  }

  /** Records the new value of a row, whether or not it is a tombstone. */
  update(id: string, row: Uint8Array | undefined): void {
    if (row === undefined || !isTombstone(row)) {
      if (this.#size > 0) this.#delete(id)
      return
    }
    const expiresMs = new ByteReader(row.subarray(TOMBSTONE_PREFIX.length)).varint()
    if (this.#buckets.length === 0) this.#buckets = Array.from({ length: STATE_TREE_BUCKET_COUNT })
    if ((this.#buckets[bucketOf(id)] ??= new PackedMap()).set(id, expiresMs)) this.#size++
    this.#earliestMs = Math.min(this.#earliestMs, expiresMs)
  }

  #delete(id: string): void {
    const index = bucketOf(id)
    if (this.#buckets[index]?.delete(id) === true) this.#size--
    if (this.#buckets[index]?.isEmpty === true) this.#buckets[index] = undefined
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
      const expired = bucket.entries(nowMs).map(([id]) => id)
      for (const id of expired.toSorted()) if (ids.push(id) >= countMax) return ids
      earliestMs = Math.min(earliestMs, bucket.floor)
    }
    this.#earliestMs = earliestMs
    return ids
  }
}

const NONE: ReadonlyArray<never> = []
