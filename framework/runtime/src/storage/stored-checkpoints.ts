import { bucketDigest, type Digest, STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import type { CheckpointTransferSource } from "@lockstep/replication"
import { openSqlite } from "./sqlite.ts"
import { decodeRowId, PreparedStatements } from "./statements.ts"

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
      buckets[bucket] = digest
    }
    return { header: kept["header"] as Uint8Array, buckets } // matches the SQL schema
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    const rows = new Map<string, Uint8Array>()
    for (const row of this.#statements.bucketRows.iterate(index, seq)) {
      const { name, bytes } = row as { readonly name: Uint8Array; readonly bytes: Uint8Array | null } // matches the SQL schema
      const id = decodeRowId(name)
      if (bytes === null) rows.delete(id)
      else rows.set(id, bytes)
    }
    return rows
  }
}

const EMPTY_BUCKET = bucketDigest(new Map())
