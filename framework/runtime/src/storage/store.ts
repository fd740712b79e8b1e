import { existsSync, renameSync, rmSync, statSync } from "node:fs"
import { dirname, join } from "node:path"
import type { DatabaseSync } from "node:sqlite"
import {
  type Digest,
  Malformed,
  STATE_TREE_BUCKET_COUNT,
  unlessMalformed,
  StoreDamaged,
} from "@lockstep/core"
import {
  type Checkpoint,
  type CheckpointChanges,
  type CheckpointTransferSource,
  bucketOfRow,
  type CheckpointReader,
  type StagedBucket,
  type StagedCheckpoint,
} from "@lockstep/replication"
import { openDatabase, removeDatabase, type RowSizeCategory, pageBytesOf } from "./database.ts"
import { ID_SQL, BYTES_SQL, keepFromSql, PreparedStatements } from "./statements.ts"
import { createCopy } from "./set-aside.ts"
import { Installation } from "./installation.ts"
import { checksumOf, type HeaderRow, StoredCheckpoints, verifiedHeaderRow } from "./stored-checkpoints.ts"
import { fsyncPath } from "./synced.ts"
import { once } from "node:events"
import { Worker } from "node:worker_threads"
import { FULL_FSYNC_SQL, isCorruption } from "./sqlite.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { WalFlush } from "./wal-flush.ts"
import { createPrivateFile, createPrivateFolder } from "./private-files.ts"

/**
 * Stores a replica's recent checkpoints of one partition in SQLite, as versioned rows.
 * Each checkpoint is written atomically.
 *
 * The store retains the latest checkpoint that the replicas are known to agree on, and all newer checkpoints.
 * The store does not verify row contents: its readers compare them with the checkpoint's digests. A read that SQLite
 * itself finds to be impossible throws StoreDamaged.
 */
export class CheckpointStore implements CheckpointReader, CheckpointTransferSource {
  readonly #file: string
  #database: DatabaseSync
  #prepared: PreparedStatements | undefined
  readonly #logId: string
  readonly #rows: RowSizeCategory
  /**
   * If the last `load()` found a database that belongs to a different log, the path to which it moved that
   * database. Otherwise undefined.
   */
  aside: string | undefined
  /**
   * Maps a checkpoint's log position to the rows that the checkpoint changed, in database order. Covers every
   * stored checkpoint except the oldest. Pruning uses this map to find obsolete row versions.
   */
  #changed = new Map<number, ReadonlyArray<BucketChanges>>()
  /** Number of transactions begun. */
  #writes = 0
  /** The latest flush of a large checkpoint. */
  #flush: WalFlush | undefined
  /** The digests of the staged buckets, by bucket index. Undefined until they have been read. */
  #staged: Map<number, Digest> | undefined

  /** Opens a partition's store in `directory`, creating the directory if necessary. */
  constructor(
    directory: string,
    of: ReplicaLocation & { readonly logId: string },
    rows: RowSizeCategory = "small",
  ) {
    createPrivateFolder(directory)
    this.#file = join(directory, `${fileStemOf(of)}.sqlite`)
    this.#logId = of.logId
    this.#rows = rows
    removeDatabase(this.#compactedFile)
    this.#database = openDatabase(this.#file, rows)
  }

  /**
   * Returns the newest checkpoint of the current log. The checkpoint's rows are read lazily. If the database
   * file belongs to a different log, this method first renames the file, so that its data is preserved but
   * not used.
   */
  load(): Checkpoint | undefined {
    const found = this.#newest()
    const isOther =
      found?.log !== this.#logId && (found !== undefined || existsSync(this.#asidePathOf(this.#logId)))
    this.aside = isOther ? this.#swapInOwnFile(found) : undefined
    const newest = isOther ? this.#newest() : found
    if (newest === undefined) return undefined
    // The last writer may have ended between a commit and its fsync.
    if (existsSync(`${this.#file}-wal`)) fsyncPath(`${this.#file}-wal`)
    this.finishInstallation()
    this.#findChanges()
    return { header: newest.header, rows: this.rows() }
  }

  #newest(): HeaderRow | undefined {
    const row = this.#statements.newest.get()
    return row && verifiedHeaderRow(row)
  }

  get file(): string {
    return this.#file
  }

  newestSeq(): number | undefined {
    return this.#namingDamage(() => this.#newest()?.seq)
  }

  /** Runs `work`, and throws StoreDamaged in place of an error that means that the file is damaged. */
  #namingDamage<Result>(work: () => Result): Result {
    try {
      return work()
    } catch (cause) {
      throw this.asDamage(cause) ?? cause
    }
  }

  /** Returns an error that names the file, if `cause` means that the file is damaged. */
  asDamage(cause: unknown): StoreDamaged | undefined {
    if (cause instanceof StoreDamaged) return cause
    if (!(cause instanceof Malformed) && !isCorruption(cause)) return undefined
    return new StoreDamaged(`${this.#file} is damaged: ${cause.message}`, { cause })
  }

  /**
   * Returns the path to which a checkpoint database is moved when the replica switches to a different log.
   * `log` is the id of the log that the database belongs to.
   */
  #asidePathOf(log: string): string {
    return `${this.#file}.of-${log}`
  }

  /**
   * Switches to the database file of the current log. If the open file belongs to a different log, renames
   * that file. Then, if an earlier switch renamed the current log's file, moves that file back.
   *
   * Renaming preserves the data if a replica is started against the wrong NATS servers. Returns the new path
   * of the other log's file, if any. That file remains until an operator deletes it.
   */
  #swapInOwnFile(found: HeaderRow | undefined): string | undefined {
    this.close()
    const wanted = this.#asidePathOf(this.#logId)
    // A checkpoint at position 0 holds no data. Delete it, so it cannot overwrite a set-aside file that does.
    const aside = found === undefined || found.seq === 0 ? undefined : this.#asidePathOf(found.log)
    if (aside === undefined) rmSync(this.#file)
    else renameSync(this.#file, aside)
    if (existsSync(wanted)) renameSync(wanted, this.#file)
    this.#open()
    return aside
  }

  /** Reopens the database after its file was replaced. */
  #open(): void {
    this.#database = openDatabase(this.#file, this.#rows)
    this.#prepared = this.#staged = undefined
    this.#changed.clear()
  }

  /** Returns the position, log id and header of each stored checkpoint, oldest first. */
  headers(): ReadonlyArray<HeaderRow> {
    return this.#namingDamage(() =>
      this.#database.prepare("SELECT * FROM checkpoint ORDER BY seq").all().map(verifiedHeaderRow),
    )
  }

  /** Iterates over the rows of the newest checkpoint. */
  *rows(): Generator<readonly [string, Uint8Array]> {
    // The versions of a row are adjacent, newest first.
    let last: string | undefined
    const sql = `SELECT ${ID_SQL}, ${BYTES_SQL} FROM row ORDER BY bucket, id, seq DESC`
    try {
      for (const row of this.#database.prepare(sql).iterate()) {
        const { name: id, bytes } = row as unknown as VersionRow // matches the SQL schema
        if (id !== last && bytes !== null) yield [id, bytes]
        last = id
      }
    } catch (cause) {
      throw this.asDamage(cause) ?? cause
    }
  }

  /** Reads one row of the newest checkpoint. */
  read(id: string): Uint8Array | undefined {
    const row = this.#namingDamage(() => this.#statements.row.get(bucketOfRow(id), id))
    return (row?.["bytes"] as VersionRow["bytes"] | undefined) ?? undefined // matches the SQL schema
  }

  /** Returns the id of each stored row version in a bucket that starts with `prefix`, which ends with NUL. */
  ids(bucket: number, prefix: string): Iterable<string> {
    const rows = this.#namingDamage(() =>
      this.#statements.ids.all(bucket, prefix, `${prefix.slice(0, -1)}\u0001`),
    )
    return rows.map((row) => row["name"] as string) // matches the SQL schema
  }

  manifest(seq: number): ReturnType<CheckpointTransferSource["manifest"]> {
    return this.#namingDamage(() => new StoredCheckpoints(this.#statements).manifest(seq))
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    return this.#namingDamage(() => new StoredCheckpoints(this.#statements).bucket(seq, index))
  }

  digest(seq: number, index: number): Digest {
    return this.#namingDamage(() => new StoredCheckpoints(this.#statements).digest(seq, index))
  }

  /** Makes the next reads come from the file. SQLite's cache would hide the damage in a small one. */
  dropCache(): void {
    this.#namingDamage(() => this.#database.exec("PRAGMA shrink_memory"))
  }

  /**
   * Replaces one bucket of the checkpoint at `seq`. Each row keeps the position of its version, so the older checkpoints
   * that share it are repaired too. All versions are written anew, because a damaged key cannot be looked up.
   */
  repair(seq: number, index: number, { digest, rows }: StagedBucket): void {
    const { setRow, setBucket } = this.#statements
    const select = `SELECT ${ID_SQL}, CAST(seq AS REAL) AS at, ${BYTES_SQL} FROM row WHERE bucket = ?`
    this.#transaction(() => {
      const [oldest, newest] = [this.#oldest, this.#newest()?.seq ?? seq]
      const found = this.#database.prepare(select).all(index) as unknown as Array<VersionRow & { at: number }> // as selected
      const sound = found.filter(({ at }) => Number.isInteger(at) && at >= 0 && at <= newest)
      const byId = Map.groupBy(sound, ({ name }) => name)
      this.#database.prepare("DELETE FROM row WHERE bucket = ?").run(index)
      for (const id of new Set([...byId.keys(), ...rows.keys()])) {
        if (unlessMalformed(() => bucketOfRow(id)) !== index) continue
        const versions = new Map(byId.get(id)?.map(({ at, bytes }) => [at, bytes]))
        const shown = Math.max(-1, ...versions.keys().filter((at) => at <= seq))
        if (shown >= 0 || rows.has(id)) versions.set(shown < 0 ? oldest : shown, rows.get(id) ?? null)
        for (const [at, bytes] of versions) setRow.run(index, id, at, bytes)
      }
      if (this.digest(seq, index) !== digest) setBucket.run(index, seq, digest)
    })
    this.truncateWal() // a damaged frame in it would end the recovery after a crash
  }

  /** Writes a checkpoint at once. It is durable on return. */
  write(changes: CheckpointChanges, floor = 0): void {
    for (const _ of this.#writing(changes, floor, "now"));
  }

  /**
   * Writes a checkpoint in one transaction, yielding between steps. The same transaction deletes old
   * checkpoints: it keeps the newest checkpoint at or below log position `floor`, and all later checkpoints.
   *
   * A small checkpoint is durable when the generator finishes. For a large one, the generator returns a flush that is
   * still running. If the generator throws or is closed early, nothing is written. While the generator is suspended,
   * the store may be read but not written.
   */
  *writing(changes: CheckpointChanges, floor = 0): Generator<void, WalFlush | undefined> {
    const isLarge = this.#estimateWalBytes(changes, floor) > WAL_BYTES_INLINE_MAX
    yield* this.#writing(changes, floor, isLarge ? "by a flush" : "now")
    if (!isLarge) return undefined
    this.#flush?.join()
    return (this.#flush = new WalFlush(this.#file))
  }

  /** Each row that is written or pruned may change a page of its own. */
  #estimateWalBytes({ rows }: CheckpointChanges, floor: number): number {
    let [count, bytes] = [rows.size, 0]
    for (const row of rows.values()) bytes += row?.length ?? 0
    for (const [seq, changed] of this.#changed)
      if (seq <= floor) for (const { present, gone } of changed) count += present.length + gone.length
    return bytes + Math.min(count * pageBytesOf(this.#rows), statSync(this.#file).size)
  }

  *#writing(changes: CheckpointChanges, floor: number, synced: Synced): Generator<void, void> {
    const { seq, header, rows, buckets } = changes
    const { setRow, setBucket } = this.#statements
    const changed = yield* groupByBucket(rows)
    // A replica with a journal may take several checkpoints at one position.
    const allChanged = [...(this.#changed.get(seq) ?? []), ...changed]
    let written = 0
    this.#begin(synced)
    try {
      for (const { bucket, present, gone } of changed)
        for (const id of [...present, ...gone]) {
          setRow.run(bucket, id, seq, rows.get(id) ?? null)
          if (++written % ROWS_PER_STEP === 0) yield
        }
      for (const [bucket, digest] of buckets) setBucket.run(bucket, seq, digest)
      yield
      this.#setCheckpoint(seq, header)
      yield* this.#prune(floor, [...this.#changed, [seq, changed]])
      this.#database.exec("COMMIT")
    } finally {
      this.#rollBack()
    }
    this.#changed.set(seq, allChanged)
    this.#forgetPruned()
  }

  #setCheckpoint(seq: number, header: Uint8Array): void {
    const [database, log] = [this.#database, this.#logId]
    if (
      database.prepare("SELECT 1 FROM pragma_table_info('checkpoint') WHERE name = 'checksum'").get() ===
      undefined
    ) {
      database.exec("ALTER TABLE checkpoint ADD COLUMN checksum INTEGER")
      this.#prepared = undefined
    }
    database
      .prepare("INSERT OR REPLACE INTO checkpoint (seq, log, header, checksum) VALUES (?, ?, ?, ?)")
      .run(seq, log, header, checksumOf({ seq, log, header }))
  }

  #forgetPruned(): void {
    const oldest = this.#oldest
    for (const old of this.#changed.keys()) if (old <= oldest) this.#changed.delete(old)
  }

  /** Returns the number of deleted rows whose old versions a write would prune at this floor. */
  prunableCount(floor: number): number {
    const changes = [...this.#changed].flatMap(([seq, changed]) => (seq <= floor ? changed : []))
    return changes.reduce((count, { gone }) => count + gone.length, 0)
  }

  /** Deletes old checkpoints like `writing`, for a replica that takes no further one. */
  *pruning(floor: number): Generator<void, void> {
    this.#begin("later")
    try {
      yield* this.#prune(floor, [...this.#changed])
      this.#database.exec("COMMIT")
    } finally {
      this.#rollBack()
    }
    this.#forgetPruned()
  }

  /** The bytes of the database that hold data, and those that are free. Only `rewrite` shrinks an earlier version's file. */
  get usage(): { readonly usedBytes: number; readonly freeBytes: number; readonly canShrink: boolean } {
    const read = (name: string): number => Number(this.#database.prepare(`PRAGMA ${name}`).get()?.[name])
    const [size, free] = [read("page_size"), read("freelist_count")]
    const usedBytes = (read("page_count") - free) * size
    return { usedBytes, freeBytes: free * size, canShrink: read("auto_vacuum") !== 0 }
  }

  /** Returns the free pages to the file system, in a small transaction for each step. */
  *shrinking(): Generator<void, void> {
    for (let usage = this.usage; usage.freeBytes > 0 && usage.canShrink; usage = this.usage) {
      // A step returns fewer pages if many are free, because SQLite searches all free pages for each one.
      const pages = Math.ceil(ROWS_PER_STEP / (1 + usage.freeBytes / 2 ** 27))
      this.#transaction(() => this.#database.exec(`PRAGMA incremental_vacuum(${pages})`), "later")
      yield
    }
    this.truncateWal()
  }

  /** Moves the WAL's commits to the main file, and frees its space, unless another connection is reading. */
  truncateWal(): void {
    this.#database.exec("PRAGMA wal_checkpoint(TRUNCATE)")
  }

  /** Adds rows to a store that has no checkpoint yet, without an fsync. `write` completes them at the same `seq`. */
  writeRows(seq: number, rows: CheckpointChanges["rows"]): void {
    this.#transaction(() => {
      for (const [id, bytes] of rows) this.#statements.setRow.run(bucketOfRow(id), id, seq, bytes ?? null)
    }, "later")
  }

  /**
   * Stores one bucket of a checkpoint that is being fetched from a peer, without waiting for an fsync. If a
   * crash loses or corrupts the bucket, the later check of the checkpoint's digest detects it. It replaces the same
   * bucket of an earlier attempt, so that the staged rows never outgrow one state.
   */
  stage({ digest, rows }: StagedBucket): void {
    const [staged, [first = ""]] = [this.#stagedByIndex, rows.keys()]
    const index = bucketOfRow(first)
    this.#transaction(() => {
      this.#statements.unstage.run(staged.get(index) ?? "")
      for (const [id, bytes] of rows) this.#statements.stage.run(digest, id, bytes)
    }, "later")
    staged.set(index, digest)
  }

  get #stagedByIndex(): Map<number, Digest> {
    const sql = `SELECT digest, ${ID_SQL} FROM staged GROUP BY digest`
    return (this.#staged ??= new Map(
      (this.#database.prepare(sql).all() as unknown as Array<{ digest: Digest; name: string }>) // as selected
        .map(({ digest, name }) => [bucketOfRow(name), digest]),
    ))
  }

  /** Deletes the rows of a download that has been abandoned. */
  dropStaged(): void {
    if (this.#stagedByIndex.size > 0)
      this.#transaction(() => this.#database.exec("DELETE FROM staged"), "later")
    this.#staged = new Map()
  }

  /** Returns the digests of the buckets that have been fetched from peers but not yet installed. */
  staged(): ReadonlyArray<Digest> {
    const rows = this.#database.prepare("SELECT DISTINCT digest FROM staged").all()
    return rows.map((row) => row["digest"] as Digest) // matches the SQL schema
  }

  /**
   * Returns the digests of all buckets that are on disk: those of the newest checkpoint, and those fetched
   * from peers but not yet installed.
   */
  held(): ReadonlySet<Digest> {
    return this.#namingDamage(() => new Set([...this.staged(), ...this.#newestBuckets]))
  }

  /**
   * Replaces the store's contents with a checkpoint fetched from peers. Each bucket of that checkpoint must
   * already be on disk, either from `stage()` or as part of the newest local checkpoint. After a crash, `load`
   * finishes the work.
   */
  install({ seq, header, buckets }: StagedCheckpoint): void {
    this.#transaction(() => {
      this.#database.exec("DELETE FROM bucket; DELETE FROM checkpoint")
      for (const [index, digest] of buckets) this.#statements.setBucket.run(index, seq, digest)
      this.#setCheckpoint(seq, header)
      this.#database.exec(Installation.BEGIN_SQL)
      // A small state needs no further transaction.
      const digests = Array.from({ length: STATE_TREE_BUCKET_COUNT }, (_, index) => buckets.get(index))
      new Installation(this.#database, { seq, buckets: digests }).step()
    })
    this.#changed.clear()
    this.#staged = undefined
    this.finishInstallation()
  }

  /** Completes an `install` that has begun. Until then, the rows are not those of the checkpoint. */
  finishInstallation(): void {
    const seq = Installation.isUnfinishedIn(this.#database) ? this.newestSeq() : undefined
    if (seq === undefined) return
    const installation = new Installation(this.#database, { seq, buckets: this.#newestBuckets })
    while (!installation.isDone) this.#transaction(() => installation.step(), "later")
    this.truncateWal()
  }

  /** Copies the database to a file whose name adds `ending`, and returns its path. Throws on a disk error. */
  copy(ending: string): string {
    return createCopy(`${this.#file}.${ending}`, (copy) => this.#database.prepare("VACUUM INTO ?").run(copy))
  }

  /**
   * Erases the checkpoints before position `seq` and all staged rows, and rewrites the file without its free
   * pages and its WAL. Reading may continue meanwhile. Rejects if the store is written to or closed.
   */
  async eraseBefore(seq: number): Promise<void> {
    const kept = this.headers().find((header) => header.seq >= seq)
    if (kept === undefined) throw new Error(`no checkpoint at or after position ${seq} is stored`)
    this.#transaction(() => this.#database.exec(keepFromSql(kept.seq)))
    this.#staged = undefined
    this.#findChanges()
    await this.rewrite()
  }

  /** Replaces the file with a copy that has no free pages, and that can shrink. Rejects like `eraseBefore`. */
  async rewrite(): Promise<void> {
    const [database, writes, copy] = [this.#database, this.#writes, this.#compactedFile]
    try {
      await copyWithoutFreePages(this.#file, copy)
      if (!database.isOpen || writes !== this.#writes) throw new Error("the checkpoints changed meanwhile")
      fsyncPath(copy)
      const changed = new Map(this.#changed)
      this.close()
      try {
        // Closing deletes the WAL, unless another process has the file open. It must not meet the new file.
        if (existsSync(`${this.#file}-wal`)) throw new Error(`another process has opened ${this.#file}`)
        renameSync(copy, this.#file)
        fsyncPath(dirname(this.#file))
      } finally {
        this.#open()
        this.#changed = changed
      }
    } finally {
      removeDatabase(copy)
    }
  }

  get #compactedFile(): string {
    return `${this.#file}.compacted`
  }

  /** Replaces an unreadable or untrusted database file with an empty one, and returns the new path of the old one. */
  recreate(): string {
    return this.#moveTo(`${this.#file}.damaged-at-${Date.now()}`)
  }

  /** Like `recreate`, for an intact database, which gets a name that adds `ending`. An earlier file of that name stays. */
  moveAside(ending: string): string {
    this.#flush?.join()
    this.#database.exec("PRAGMA journal_mode = DELETE") // one file then holds everything
    return this.#moveTo(`${this.#file}.${ending}`)
  }

  #moveTo(aside: string): string {
    this.close()
    for (const ending of existsSync(aside) ? [] : ["", "-wal"])
      if (existsSync(this.#file + ending)) renameSync(this.#file + ending, aside + ending)
    removeDatabase(this.#file)
    fsyncPath(dirname(this.#file))
    this.#open()
    return aside
  }

  /** Deletes all checkpoints. The rows that were fetched from peers stay. */
  dropCheckpoints(): void {
    this.truncateWal()
    this.#transaction(() =>
      this.#database.exec("DELETE FROM row; DELETE FROM bucket; DELETE FROM checkpoint"),
    )
    this.#changed.clear()
  }

  /** Returns the total size of all stored row versions in bytes. */
  sizeBytes(): number {
    const { size } = this.#database
      .prepare("SELECT coalesce(sum(length(bytes)), 0) AS size FROM row")
      .get() as {
      readonly size: number
    } // the query returns one number
    return size
  }

  /** Returns the size of the database and its WAL file in bytes. */
  fileBytes(): number {
    let bytes = 0
    for (const ending of ["", "-wal"])
      bytes += statSync(`${this.#file}${ending}`, { throwIfNoEntry: false })?.size ?? 0
    return bytes
  }

  close(): void {
    this.#flush?.join()
    this.#database.close()
  }

  get #statements(): PreparedStatements {
    return (this.#prepared ??= new PreparedStatements(this.#database))
  }

  /** The digest of each bucket in the newest checkpoint, indexed by bucket number. */
  get #newestBuckets(): ReadonlyArray<Digest> {
    const { seq } = this.#statements.base.get(Number.MAX_SAFE_INTEGER) as { readonly seq: number | null } // an aggregate row
    return seq === null ? [] : (this.manifest(seq)?.buckets ?? [])
  }

  get #oldest(): number {
    const { seq } = this.#statements.oldest.get() as { readonly seq: number | null } // an aggregate row
    return seq ?? 0
  }

  /**
   * Finds the newest checkpoint at or below position `floor`, and deletes all older checkpoints. Then deletes
   * the row versions that no remaining checkpoint needs. This order ensures that no reader sees a partly
   * deleted checkpoint.
   */
  *#prune(
    floor: number,
    changed: ReadonlyArray<readonly [seq: number, changes: ReadonlyArray<BucketChanges>]>,
  ): Generator<void, void> {
    const { base, olderVersions, goneRow, oldDigests, oldCheckpoints } = this.#statements
    const { seq } = base.get(floor) as { readonly seq: number | null } // an aggregate row
    const oldest = this.#oldest
    if (seq === null || seq === oldest) return
    oldCheckpoints.run(seq)
    const buckets = new Set<number>()
    let rows = 0
    for (const [at, changes] of changed) {
      if (at <= oldest || at > seq) continue
      for (const { bucket, present, gone } of changes) {
        buckets.add(bucket)
        for (const [index, id] of [...present, ...gone].entries()) {
          olderVersions.run(bucket, id, at)
          if (index >= present.length) goneRow.run(bucket, id, at)
          if (++rows % ROWS_PER_STEP === 0) yield
        }
      }
    }
    for (const bucket of buckets) oldDigests.run(bucket, bucket, seq)
  }

  /**
   * Rebuilds the in-memory index of the rows that each checkpoint changed (`#changed`) from the database,
   * after a restart.
   */
  #findChanges(): void {
    const changed = new Map<number, Array<BucketChanges>>()
    this.#changed = changed
    if (this.#oldest === this.#newest()?.seq) return // the query would read every row
    for (const row of this.#database
      .prepare(
        `SELECT bucket, ${ID_SQL}, seq, bytes IS NULL AS gone FROM row WHERE seq > ? ORDER BY bucket, id, seq`,
      )
      .iterate(this.#oldest)) {
      const { seq, bucket, name, gone } = row as unknown as ChangeRow // matches the SQL schema
      const changes = changed.get(seq) ?? []
      changed.set(seq, changes)
      let last = changes.at(-1)
      if (last?.bucket !== bucket) changes.push((last = { bucket, present: [], gone: [] }))
      last[gone === 1 ? "gone" : "present"].push(name)
    }
  }

  #transaction(work: () => void, synced: Synced = "now"): void {
    this.#begin(synced)
    try {
      work()
      this.#database.exec("COMMIT")
    } finally {
      this.#rollBack()
    }
  }

  #begin(synced: Synced): void {
    this.#writes++
    this.#database.exec(`${SYNC_SQL[synced]}; BEGIN IMMEDIATE`)
  }

  /** Rolls back the open transaction, if any. After a disk error, SQLite has already rolled back. */
  #rollBack(): void {
    if (this.#database.isOpen && this.#database.isTransaction) this.#database.exec("ROLLBACK")
  }
}

/** Whether a partition that is not running has a readable checkpoint of this log. Changes no file. */
export function storesCheckpoint(
  directory: string | undefined,
  of: ReplicaLocation & { readonly logId: string },
): boolean {
  if (directory === undefined || !existsSync(join(directory, `${fileStemOf(of)}.sqlite`))) return false
  const store = new CheckpointStore(directory, of)
  try {
    return store.headers().some(({ seq, log }) => seq > 0 && log === of.logId)
  } catch {
    return false
  } finally {
    store.close()
  }
}

/**
 * Sorts rows by hash bucket, which is the order in which the database stores them. SQLite then writes each
 * page once instead of once per row.
 */
function* groupByBucket(rows: CheckpointChanges["rows"]): Generator<void, ReadonlyArray<BucketChanges>> {
  const places: Array<BucketChanges | undefined> = []
  let placed = 0
  for (const [id, bytes] of rows) {
    const bucket = bucketOfRow(id)
    const place = (places[bucket] ??= { bucket, present: [], gone: [] })
    place[bytes === undefined ? "gone" : "present"].push(id)
    if (++placed % ROWS_PER_STEP === 0) yield
  }
  return places.flatMap((place) => place ?? [])
}

/**
 * Number of rows that a checkpoint write processes before it yields. Processing this many rows takes about
 * 0.5 ms.
 */
const ROWS_PER_STEP = 128

/** A larger commit is flushed in a thread. Below this size, the thread would cost more time than it saves. */
const WAL_BYTES_INLINE_MAX = 16 * 1024 * 1024

/** The settings of a commit, by the time at which it becomes durable. They are not stored in the file. */
const SYNC_SQL = {
  now: "PRAGMA synchronous = FULL; PRAGMA wal_autocheckpoint = 1000",
  later: "PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 1000",
  "by a flush": "PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0",
}

type Synced = keyof typeof SYNC_SQL

/** One version of a row. `bytes` is null if the row was deleted. */
interface VersionRow {
  readonly name: string
  readonly bytes: Uint8Array | null
}

/** The ids of the rows that a checkpoint has changed in one bucket. An object for each row would double their memory. */
interface BucketChanges {
  readonly bucket: number
  readonly present: Array<string>
  readonly gone: Array<string>
}

interface ChangeRow {
  readonly bucket: number
  readonly name: string
  readonly seq: number
  readonly gone: number
}

const VACUUM_SCRIPT = `
const { workerData: { file, copy } } = process.getBuiltinModule("node:worker_threads")
const { DatabaseSync } = process.getBuiltinModule("node:sqlite")
const source = new DatabaseSync(file, { readOnly: true })
try {
  source.exec("${FULL_FSYNC_SQL}")
  if (source.prepare("PRAGMA auto_vacuum").get().auto_vacuum === 0) source.exec("PRAGMA auto_vacuum = INCREMENTAL")
  source.prepare("VACUUM INTO ?").run(copy)
} finally { source.close() }
const target = new DatabaseSync(copy)
try { target.exec("${FULL_FSYNC_SQL}; PRAGMA journal_mode = WAL") } finally { target.close() }
`

/**
 * Copies the live rows of a checkpoint database to the new file `copy`, which then holds no trace of deleted
 * rows. Runs in a worker thread, because copying a large database would stall the replica for seconds.
 */
async function copyWithoutFreePages(file: string, copy: string): Promise<void> {
  createPrivateFile(copy)
  const options = { eval: true, workerData: { file, copy }, execArgv: ["--no-warnings"], env: {} }
  await once(new Worker(VACUUM_SCRIPT, options), "exit") // rejects if the worker throws
}
