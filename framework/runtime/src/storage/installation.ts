import type { DatabaseSync } from "node:sqlite"
import { EMPTY_BUCKET, type Digest } from "@lockstep/core"

/** A transaction of an installation ends after about this many bytes, which bounds the WAL. */
const STEP_BYTES = 2 * 1024 * 1024

/**
 * Makes the rows of a database those of its only checkpoint, which has been fetched from peers. Each bucket is moved out
 * of the staged rows, or is already in place. The next buckets reuse the pages that a step frees, so the database never
 * holds the fetched state twice. Steps may be repeated after a crash.
 */
export class Installation {
  /** Marks the database as being installed, in the transaction that writes the new checkpoint's header. */
  static readonly BEGIN_SQL =
    "DELETE FROM staged WHERE digest NOT IN (SELECT digest FROM bucket); PRAGMA user_version = 1"
  readonly #database: DatabaseSync
  readonly #seq: number
  readonly #buckets: ReadonlyArray<Digest | undefined>
  #next = 0

  constructor(
    database: DatabaseSync,
    to: { readonly seq: number; readonly buckets: ReadonlyArray<Digest | undefined> },
  ) {
    this.#database = database
    this.#seq = to.seq
    this.#buckets = to.buckets
  }

  static isUnfinishedIn(database: DatabaseSync): boolean {
    return database.prepare("PRAGMA user_version").get()?.["user_version"] === 1
  }

  get isDone(): boolean {
    return this.#next >= this.#buckets.length
  }

  /** Installs the next buckets. Call it in a transaction. */
  step(): void {
    const prepare = (sql: string) => this.#database.prepare(sql)
    const stagedSize = prepare(`SELECT ${SIZE_SQL} FROM staged WHERE digest = ?`)
    const ownSize = prepare(`SELECT ${SIZE_SQL} FROM row WHERE bucket = ?`)
    const clear = prepare("DELETE FROM row WHERE bucket = ?")
    const move = prepare(
      "INSERT INTO row (bucket, id, seq, bytes) SELECT ?, id, ?, bytes FROM staged WHERE digest = ?",
    )
    const unstage = prepare("DELETE FROM staged WHERE digest = ?")
    const dropReplaced = prepare(`DELETE FROM row WHERE bucket = ? AND EXISTS (
      SELECT 1 FROM row AS newer WHERE newer.bucket = row.bucket AND newer.id = row.id AND newer.seq > row.seq)`)
    const dropDeleted = prepare("DELETE FROM row WHERE bucket = ? AND bytes IS NULL")
    const moveBack = prepare("UPDATE row SET seq = ?2 WHERE bucket = ?1 AND seq > ?2")
    const nextOwn = prepare("SELECT min(bucket) AS bucket FROM row WHERE bucket >= ?")
    let ownIndex = -1
    for (let bytes = 0; bytes < STEP_BYTES && !this.isDone; this.#next++) {
      const [index, digest = EMPTY_BUCKET] = [this.#next, this.#buckets[this.#next]]
      // Most buckets of a small state are empty, and a replica must install it before its peers truncate the log again.
      if (ownIndex < index) ownIndex = Number(nextOwn.get(index)?.["bucket"] ?? Infinity)
      const own = ownIndex === index ? Number(ownSize.get(index)?.["size"]) : 0
      const staged = digest === EMPTY_BUCKET ? 0 : Number(stagedSize.get(digest)?.["size"])
      bytes += own + staged
      if (own > 0 && (staged > 0 || digest === EMPTY_BUCKET)) clear.run(index)
      else if (own > 0) {
        dropReplaced.run(index)
        dropDeleted.run(index)
        moveBack.run(index, this.#seq)
      }
      if (staged === 0) continue
      move.run(index, this.#seq, digest)
      unstage.run(digest)
    }
    if (this.isDone) this.#database.exec("DELETE FROM staged; PRAGMA user_version = 0")
  }
}

const SIZE_SQL = "total(length(bytes)) + 100 * count(*) AS size"
