import zlib from "node:zlib"
import { EMPTY_BUCKET, type Digest, Malformed, STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import type { CheckpointTransferSource } from "@lockstep/replication"
import { openSqlite } from "./sqlite.ts"
import { PreparedStatements } from "./statements.ts"

/** Reads the checkpoints in a database, bucket by bucket. */
export class StoredCheckpoints implements CheckpointTransferSource {
  readonly #statements: PreparedStatements

  constructor(statements: PreparedStatements) {
    this.#statements = statements
  }

  /** Calls `read` with the checkpoints in a copy of a store, which stays unchanged. */
  static inFile<Result>(file: string, read: (checkpoints: StoredCheckpoints) => Result): Result {
    const database = openSqlite(file, { readOnly: true })
    try {
      return read(new StoredCheckpoints(new PreparedStatements(database)))
    } finally {
      database.close()
    }
  }

  manifest(seq: number): ReturnType<CheckpointTransferSource["manifest"]> {
    const kept = this.#statements.checkpoint.get(seq)
    if (kept === undefined) return undefined
    const buckets = Array.from({ length: STATE_TREE_BUCKET_COUNT }, () => EMPTY_BUCKET)
    for (const row of this.#statements.buckets.iterate(seq)) {
      const { bucket, digest } = row as { readonly bucket: number; readonly digest: Digest } // matches the SQL schema
      if (buckets[bucket] !== undefined) buckets[bucket] = digest
    }
    return { header: verifiedHeaderRow(kept).header, buckets }
  }

  digest(seq: number, index: number): Digest {
    return (this.#statements.digest.get(index, seq)?.["digest"] ?? EMPTY_BUCKET) as Digest // matches the SQL schema
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    const rows = new Map<string, Uint8Array>()
    for (const row of this.#statements.bucketRows.iterate(index, seq)) {
      const { name: id, bytes } = row as { readonly name: string; readonly bytes: Uint8Array | null } // matches the SQL schema
      if (bytes === null) rows.delete(id)
      else rows.set(id, bytes)
    }
    return rows
  }
}

export interface HeaderRow {
  readonly seq: number
  readonly log: string
  readonly header: Uint8Array
}

/** Checks a row of the table `checkpoint`. Earlier versions of Lockstep stored no checksum. Throws Malformed. */
export function verifiedHeaderRow({
  seq,
  log,
  header,
  checksum,
}: Readonly<Record<string, unknown>>): HeaderRow {
  if (typeof seq === "number" && typeof log === "string" && header instanceof Uint8Array) {
    const row = { seq, log, header }
    if (checksum === undefined || checksum === null || checksum === checksumOf(row)) return row
  }
  throw new Malformed(`the header of checkpoint ${String(seq)} does not match its checksum`)
}

/** The rows have their digest in the header. Nothing else would reveal a flipped bit in the header itself. */
export function checksumOf({ seq, log, header }: HeaderRow): number {
  return zlib.crc32(header, zlib.crc32(`${seq} ${log}`))
}
