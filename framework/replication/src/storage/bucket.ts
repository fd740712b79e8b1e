import { bucketOf, ByteReader, ByteWriter, Malformed } from "@lockstep/core"

/** Encodes a bucket's rows for state transfer. Deterministic: equal rows give equal bytes. */
export function encodeBucket(rows: ReadonlyMap<string, Uint8Array>): Buffer {
  writer.reset()
  for (const [id, bytes] of [...rows].toSorted(([a], [b]) => (a < b ? -1 : 1))) {
    writer.string(id)
    writer.bytes(bytes)
  }
  return writer.take()
}

/**
 * Decodes the rows of the bucket at `index`. Throws Malformed for invalid bytes, or for a row of another
 * bucket.
 */
export function decodeBucket(bytes: Uint8Array, index: number): ReadonlyMap<string, Uint8Array> {
  const reader = new ByteReader(bytes)
  const rows = new Map<string, Uint8Array>()
  while (reader.remaining > 0) {
    const id = reader.string()
    rows.set(id, reader.bytes())
    if (bucketOfRow(id) !== index)
      throw new Malformed("the checkpoint is corrupt: a row is stored in the wrong hash bucket")
  }
  return rows
}

/**
 * Returns the index of the bucket (group of checkpoint rows) that a stored row belongs to. An ordinary row is
 * assigned to a bucket by the hash of its id. A row that holds an erasure-coded shard of a bucket has the
 * bucket's index in its id.
 */
export function bucketOfRow(id: string): number {
  if (!id.startsWith(SHARD)) return bucketOf(id)
  const index = Number(id.slice(SHARD.length).split("\0")[0])
  if (!Number.isSafeInteger(index))
    throw new Malformed(
      "the checkpoint is corrupt: the id of an erasure-coded shard has an invalid bucket index",
    )
  return index
}

/**
 * Returns the id of the checkpoint row that holds one erasure-coded shard of a bucket. `index` identifies the
 * bucket, and `slot` is the number of the shard.
 */
export function shardRowId(index: number, slot: number): string {
  return `${SHARD}${index}\0${slot}`
}

/**
 * If `id` names a row that holds an erasure-coded shard, returns the number of that shard. Returns undefined
 * for any other row.
 */
export function shardIndexOfRowId(id: string): number | undefined {
  return id.startsWith(SHARD) ? Number(id.split("\0")[2]) : undefined
}

const SHARD = "shard\0"
const writer = new ByteWriter(64 * 1024)
