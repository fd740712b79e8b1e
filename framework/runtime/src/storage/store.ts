import { existsSync, mkdirSync, renameSync, rmSync, statSync } from "node:fs"
import { dirname, join } from "node:path"
import type { DatabaseSync } from "node:sqlite"
import {
  bucketDigest,
  BUCKETS,
  type Digest,
  type GroupName,
  type Partition,
  type ReplicaId,
} from "@lockstep/core"
import {
  type Checkpoint,
  type CheckpointChanges,
  type Library,
  placeOf,
  type Shelf,
  type StagedBucket,
  type StagedCheckpoint,
} from "@lockstep/replication"
import { openDatabase, type RowSize } from "./database.ts"
import { idOf, NAME, OLD_VERSIONS, Statements } from "./statements.ts"
import { syncNow } from "./synced.ts"

/**
 * The last checkpoints of one replica's partition, on disk (SQLite, synchronous = FULL): the newest one, and older ones back to the
 * last that is surely agreed on, as versions of rows. A checkpoint is there whole or not at all. That its rows are what they were is
 * not the file's promise: a checkpoint carries a digest of itself, and is checked when a replica begins with it.
 */
export class CheckpointStore implements Shelf, Library {
  readonly #file: string
  #database: DatabaseSync
  #prepared: Statements | undefined
  readonly #logId: string
  readonly #rows: RowSize
  /** Where that is which was of another log, when the last `load` found it here. */
  aside: string | undefined
  /** What each checkpoint since the oldest changed, in the order of the file, so that old versions are found when it goes. */
  #changed = new Map<number, ReadonlyArray<Change>>()

  /** Opens the store of a partition under `directory`, which is made if it is not there. */
  constructor(
    directory: string,
    of: {
      readonly group: GroupName
      readonly replica: ReplicaId
      readonly partition: Partition
      readonly logId: string
    },
    rows: RowSize = "small",
  ) {
    mkdirSync(directory, { recursive: true })
    this.#file = join(directory, `${of.group}-${of.partition}-${of.replica}.sqlite`)
    this.#logId = of.logId
    this.#rows = rows
    this.#database = openDatabase(this.#file, rows)
  }

  /** The newest checkpoint: of this log, not of another that was made in its place. Its rows are read as they are needed. */
  load(): Checkpoint | undefined {
    const found = this.#newest()
    const isOther =
      found?.log !== this.#logId && (found !== undefined || existsSync(this.#asideOf(this.#logId)))
    this.aside = isOther ? this.#exchange(found) : undefined
    const newest = isOther ? this.#newest() : found
    if (newest === undefined) return undefined
    this.#findChanges()
    return { header: newest.header, rows: this.rows() }
  }

  #newest(): HeaderRow | undefined {
    return this.#statements.newest.get() as HeaderRow | undefined // by the schema
  }

  /** Where that is which belongs to this log, while the replica follows another one. */
  #asideOf(log: string): string {
    return `${this.#file}.of-${log}`
  }

  /**
   * What is of another log is put aside, and what was put aside of this one is put back: the replica may have been started with the address of other
   * servers, once. What is put aside stays until an operator removes it. Yields where it is.
   */
  #exchange(found: HeaderRow | undefined): string | undefined {
    this.#database.close()
    const wanted = this.#asideOf(this.#logId)
    // before its first entry there is nothing to keep of a log, and least of all in the place of what there is of another
    const aside = found === undefined || found.seq === 0 ? undefined : this.#asideOf(found.log)
    if (aside === undefined) rmSync(this.#file)
    else renameSync(this.#file, aside)
    if (existsSync(wanted)) renameSync(wanted, this.#file)
    this.#open()
    return aside
  }

  /** Another file is there. */
  #open(): void {
    this.#database = openDatabase(this.#file, this.#rows)
    this.#prepared = undefined
    this.#changed.clear()
  }

  /** The rows of the newest checkpoint. */
  *rows(): Generator<readonly [string, Uint8Array]> {
    // versions of one row stand one behind the other, the newest first
    let last: string | undefined
    for (const row of this.#database
      .prepare(`SELECT ${NAME}, bytes FROM row ORDER BY bucket, id, seq DESC`)
      .iterate()) {
      const { name, bytes } = row as unknown as VersionRow // by the schema
      const id = idOf(name)
      if (id !== last && bytes !== null) yield [id, bytes]
      last = id
    }
  }

  /** A row of the newest checkpoint. */
  read(id: string): Uint8Array | undefined {
    const row = this.#statements.row.get(placeOf(id), id) as VersionRow | undefined // by the schema
    return row?.bytes ?? undefined
  }

  manifest(
    seq: number,
  ): { readonly header: Uint8Array; readonly buckets: ReadonlyArray<Digest> } | undefined {
    const kept = this.#statements.checkpoint.get(seq) as HeaderRow | undefined // by the schema
    if (kept === undefined) return undefined
    const buckets = Array.from({ length: BUCKETS }, () => EMPTY_BUCKET)
    for (const row of this.#statements.buckets.iterate(seq)) {
      const { bucket, digest } = row as { readonly bucket: number; readonly digest: Digest } // by the schema
      buckets[bucket] = digest
    }
    return { header: kept.header, buckets }
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    const rows = new Map<string, Uint8Array>()
    for (const row of this.#statements.bucketRows.iterate(index, seq)) {
      const { name, bytes } = row as unknown as VersionRow // by the schema
      const id = idOf(name)
      if (bytes === null) rows.delete(id)
      else rows.set(id, bytes)
    }
    return rows
  }

  /** As `writing`, all at once. */
  write(changes: CheckpointChanges, floor = 0): void {
    for (const _ of this.writing(changes, floor));
  }

  /**
   * When it is done it is on the disk. Throws where it cannot be, and then nothing of it is; nor where nobody goes on with it. It is done a part at a
   * time, and until the last one nothing else may be written: reading is allowed. Checkpoints before the last one that is not above `floor` go.
   */
  *writing(changes: CheckpointChanges, floor = 0): Generator<void, void> {
    const { seq, header, rows, buckets } = changes
    const { setRow, setBucket, setCheckpoint } = this.#statements
    const placed = yield* inPlace(rows)
    const changed: Array<Change> = []
    this.#begin("now")
    try {
      for (const [bucket, id, bytes] of placed) {
        setRow.run(bucket, id, seq, bytes ?? null)
        if (changed.push({ bucket, id, isGone: bytes === undefined }) % PART_ROWS === 0) yield
      }
      for (const [bucket, digest] of buckets) setBucket.run(bucket, seq, digest)
      yield
      setCheckpoint.run(seq, this.#logId, header)
      yield* this.#prune(floor, [...this.#changed, [seq, changed]])
      this.#database.exec("COMMIT")
    } finally {
      this.#rollBack()
    }
    this.#changed.set(seq, changed)
    const oldest = this.#oldest
    for (const old of this.#changed.keys()) if (old <= oldest) this.#changed.delete(old)
  }

  /** Keeps a bucket of a peer's checkpoint aside. (Where it is lost or damaged after all, the checkpoint's digest shows it.) */
  stage({ digest, rows }: StagedBucket): void {
    this.#transaction(() => {
      for (const [id, bytes] of rows) this.#statements.stage.run(digest, id, bytes)
    }, "later")
  }

  /** The digests of buckets that are kept aside. */
  staged(): ReadonlyArray<Digest> {
    const rows = this.#database.prepare("SELECT DISTINCT digest FROM staged").all()
    return rows.map((row) => row["digest"] as Digest) // by the schema
  }

  /** The digests of all buckets that are here: those that are kept aside, and those of the newest checkpoint. */
  held(): ReadonlySet<Digest> {
    return new Set([...this.staged(), ...this.#newestBuckets])
  }

  /** Puts a checkpoint, all of whose buckets are here, in place of all that is there. */
  install({ seq, header, buckets }: StagedCheckpoint): void {
    const newest = this.#newestBuckets
    const staying = [...buckets].flatMap(([index, digest]) => (newest[index] === digest ? index : []))
    this.#transaction(() => {
      const { keepOnly, moveBack, unstage, setBucket, setCheckpoint } = this.#statements
      keepOnly.run(JSON.stringify(staying))
      this.#database.exec(`${OLD_VERSIONS}; DELETE FROM bucket; DELETE FROM checkpoint`)
      moveBack.run(seq, seq)
      for (const [index, digest] of buckets) {
        if (newest[index] !== digest) unstage.run(index, seq, digest)
        setBucket.run(index, seq, digest)
      }
      setCheckpoint.run(seq, this.#logId, header)
      this.#database.exec("DELETE FROM staged")
    })
    this.#changed.clear()
  }

  /**
   * Copies all of it beside the store, under a name with this ending. Yields the file, which may have been there before: whatever has that name is whole, and
   * on the disk. Throws where the disk refuses it, and leaves nothing of it then.
   */
  copy(ending: string): string {
    const file = `${this.#file}.${ending}`
    if (existsSync(file)) return file
    const unfinished = `${file}.new`
    rmSync(unfinished, { force: true })
    try {
      this.#database.prepare("VACUUM INTO ?").run(unfinished)
      syncNow(unfinished)
      renameSync(unfinished, file)
    } finally {
      rmSync(unfinished, { force: true })
    }
    syncNow(dirname(this.#file))
    return file
  }

  /** Begins with a new file: the old one cannot be read, or not be trusted. */
  recreate(): void {
    this.#database.close()
    for (const ending of ["", "-wal", "-shm"]) rmSync(`${this.#file}${ending}`, { force: true })
    this.#open()
  }

  /** Forgets everything. */
  wipe(): void {
    const all = "DELETE FROM row; DELETE FROM bucket; DELETE FROM checkpoint; DELETE FROM staged"
    this.#transaction(() => this.#database.exec(all))
    this.#changed.clear()
  }

  /** Bytes of rows, for an operator. */
  sizeBytes(): number {
    const { size } = this.#database
      .prepare("SELECT coalesce(sum(length(bytes)), 0) AS size FROM row")
      .get() as {
      readonly size: number
    } // one row with one number
    return size
  }

  /** Bytes of its files. */
  fileBytes(): number {
    let bytes = 0
    for (const ending of ["", "-wal"])
      bytes += statSync(`${this.#file}${ending}`, { throwIfNoEntry: false })?.size ?? 0
    return bytes
  }

  close(): void {
    this.#database.close()
  }

  get #statements(): Statements {
    return (this.#prepared ??= new Statements(this.#database))
  }

  /** The digests of the newest checkpoint's buckets, by index. */
  get #newestBuckets(): ReadonlyArray<Digest> {
    const { seq } = this.#statements.base.get(Number.MAX_SAFE_INTEGER) as { readonly seq: number | null } // one row
    return seq === null ? [] : (this.manifest(seq)?.buckets ?? [])
  }

  get #oldest(): number {
    const { seq } = this.#statements.oldest.get() as { readonly seq: number | null } // one row
    return seq ?? 0
  }

  /** Removes what only checkpoints before the last one at or below `floor` need: themselves first, so that nobody reads what is left of them. */
  *#prune(
    floor: number,
    changed: ReadonlyArray<readonly [seq: number, changes: ReadonlyArray<Change>]>,
  ): Generator<void, void> {
    const { base, olderVersions, goneRow, oldDigests, oldCheckpoints } = this.#statements
    const { seq } = base.get(floor) as { readonly seq: number | null } // one row
    const oldest = this.#oldest
    if (seq === null || seq === oldest) return
    oldCheckpoints.run(seq)
    const buckets = new Set<number>()
    let rows = 0
    for (const [at, changes] of changed) {
      if (at <= oldest || at > seq) continue
      for (const { bucket, id, isGone } of changes) {
        olderVersions.run(bucket, id, at)
        if (isGone) goneRow.run(bucket, id, at)
        buckets.add(bucket)
        if (++rows % PART_ROWS === 0) yield
      }
    }
    for (const bucket of buckets) oldDigests.run(bucket, bucket, seq)
  }

  /** After a start it is found out again what changed since the oldest checkpoint. */
  #findChanges(): void {
    const changed = new Map<number, Array<Change>>()
    for (const row of this.#database
      .prepare(
        `SELECT bucket, ${NAME}, seq, bytes IS NULL AS gone FROM row WHERE seq > ? ORDER BY bucket, id, seq`,
      )
      .iterate(this.#oldest)) {
      const { seq, bucket, name, gone } = row as unknown as ChangeRow // by the schema
      const change = { bucket, id: idOf(name), isGone: gone === 1 }
      const changes = changed.get(seq)
      if (changes === undefined) changed.set(seq, [change])
      else changes.push(change)
    }
    this.#changed = changed
  }

  /** `"later"`: it is on the disk some time. */
  #transaction(work: () => void, synced: "now" | "later" = "now"): void {
    this.#begin(synced)
    try {
      work()
      this.#database.exec("COMMIT")
    } finally {
      this.#rollBack()
    }
  }

  #begin(synced: "now" | "later"): void {
    // a setting of the connection, not of the file
    this.#database.exec(`PRAGMA synchronous = ${synced === "now" ? "FULL" : "NORMAL"}; BEGIN IMMEDIATE`)
  }

  /** What was not committed is as if it had never been. Where the disk fails, SQLite has rolled back by itself. */
  #rollBack(): void {
    if (this.#database.isOpen && this.#database.isTransaction) this.#database.exec("ROLLBACK")
  }
}

/** Rows as they stand in the file, bucket by bucket: so each page of it is touched once, and not once for each of its rows. */
function* inPlace(rows: CheckpointChanges["rows"]): Generator<void, Iterable<Placed>> {
  const places: Array<Array<Placed> | undefined> = []
  let placed = 0
  for (const [id, bytes] of rows) {
    const bucket = placeOf(id)
    ;(places[bucket] ??= []).push([bucket, id, bytes])
    if (++placed % PART_ROWS === 0) yield
  }
  return places.flatMap((place) => place ?? [])
}

type Placed = readonly [bucket: number, id: string, bytes: Uint8Array | undefined]

/** Rows that are written before anything else can be done: about half a millisecond. */
const PART_ROWS = 128

interface HeaderRow {
  readonly seq: number
  readonly log: string
  readonly header: Uint8Array
}

/** A row as one checkpoint left it; without bytes, it was gone. */
interface VersionRow {
  readonly name: Uint8Array
  readonly bytes: Uint8Array | null
}

/** A row that a checkpoint left as it was not before. */
interface Change {
  readonly bucket: number
  readonly id: string
  readonly isGone: boolean
}

interface ChangeRow extends Pick<Change, "bucket"> {
  readonly name: Uint8Array
  readonly seq: number
  readonly gone: number
}

const EMPTY_BUCKET = bucketDigest(new Map())
