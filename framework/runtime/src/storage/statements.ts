import type { DatabaseSync, StatementSync } from "node:sqlite"

/** The checkpoint store's frequently used SQL statements, prepared once. */
export class PreparedStatements {
  readonly newest: StatementSync
  readonly oldest: StatementSync
  readonly base: StatementSync
  readonly checkpoint: StatementSync
  readonly row: StatementSync
  readonly bucketRows: StatementSync
  readonly ids: StatementSync
  readonly buckets: StatementSync
  readonly digest: StatementSync
  readonly setRow: StatementSync
  readonly setBucket: StatementSync
  readonly stage: StatementSync
  readonly unstage: StatementSync
  readonly olderVersions: StatementSync
  readonly goneRow: StatementSync
  readonly oldDigests: StatementSync
  readonly oldCheckpoints: StatementSync

  constructor(database: DatabaseSync) {
    const prepare = (sql: string): StatementSync => database.prepare(sql)
    this.newest = prepare("SELECT * FROM checkpoint ORDER BY seq DESC LIMIT 1")
    this.oldest = prepare("SELECT min(seq) AS seq FROM checkpoint")
    this.base = prepare("SELECT max(seq) AS seq FROM checkpoint WHERE seq <= ?")
    this.checkpoint = prepare("SELECT * FROM checkpoint WHERE seq = ?")
    this.row = prepare(`SELECT ${BYTES_SQL} FROM row WHERE bucket = ? AND id = ? ORDER BY seq DESC LIMIT 1`)
    this.bucketRows = prepare(
      `SELECT ${ID_SQL}, ${BYTES_SQL} FROM row WHERE bucket = ? AND seq <= ? ORDER BY id, seq`,
    )
    this.ids = prepare(`SELECT ${ID_SQL} FROM row WHERE bucket = ? AND id >= ? AND id < ?`)
    this.buckets = prepare(`SELECT bucket, ${DIGEST_SQL} FROM bucket WHERE seq <= ? ORDER BY bucket, seq`)
    this.digest = prepare(
      `SELECT ${DIGEST_SQL} FROM bucket WHERE bucket = ? AND seq <= ? ORDER BY seq DESC LIMIT 1`,
    )
    this.setRow = prepare("INSERT OR REPLACE INTO row (bucket, id, seq, bytes) VALUES (?, ?, ?, ?)")
    this.setBucket = prepare("INSERT OR REPLACE INTO bucket (bucket, seq, digest) VALUES (?, ?, ?)")
    this.stage = prepare("INSERT OR REPLACE INTO staged (digest, id, bytes) VALUES (?, ?, ?)")
    this.unstage = prepare("DELETE FROM staged WHERE digest = ?")
    this.olderVersions = prepare("DELETE FROM row WHERE bucket = ? AND id = ? AND seq < ?")
    this.goneRow = prepare("DELETE FROM row WHERE bucket = ? AND id = ? AND seq <= ? AND bytes IS NULL")
    this.oldDigests = prepare(
      `DELETE FROM bucket WHERE bucket = ?
       AND seq < (SELECT max(seq) FROM bucket WHERE bucket = ? AND seq <= ?)`,
    )
    this.oldCheckpoints = prepare("DELETE FROM checkpoint WHERE seq < ?")
  }
}

/** Returns SQL that deletes everything that the checkpoints from position `seq` on do not need. */
export function keepFromSql(seq: number): string {
  return `
    DELETE FROM checkpoint WHERE seq < ${seq};
    DELETE FROM row WHERE seq < ${seq} AND EXISTS (
      SELECT 1 FROM row AS newer
      WHERE newer.bucket = row.bucket AND newer.id = row.id AND newer.seq > row.seq AND newer.seq <= ${seq});
    DELETE FROM row WHERE bytes IS NULL AND seq <= ${seq};
    DELETE FROM bucket WHERE EXISTS (
      SELECT 1 FROM bucket AS newer
      WHERE newer.bucket = bucket.bucket AND newer.seq > bucket.seq AND newer.seq <= ${seq});
    DELETE FROM staged`
}

/** One flipped bit can change the type of a stored value. With these casts, it only fails to match its digest. */
export const ID_SQL = "CAST(coalesce(id, '') AS TEXT) AS name"
export const BYTES_SQL = "CAST(bytes AS BLOB) AS bytes"
const DIGEST_SQL = "CAST(digest AS TEXT) AS digest"
