import {
  closeSync,
  constants,
  copyFileSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
} from "node:fs"
import { type FileHandle, readFile, rm } from "node:fs/promises"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { invariant } from "@lockstep/core"
import { createCopy, swapInDataFilesForLogId } from "./set-aside.ts"
import { decodeSegmentHeader, encodeFrames, encodeSegmentHeader, framesOf, isTornWrite } from "./segment.ts"
import { copySegmentTail, isCutFrom } from "./segment-cut.ts"
import { openForDurableWrites, fsyncDirectory, fsyncPath, writeDurably } from "./synced.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { createPrivateFolder } from "./private-files.ts"

/** A write that replaces everything in the journal from position `from` onwards with `records`. */
export interface JournalWrite {
  /** Sequence number of this write, passed to `onJournaled`. */
  readonly write: number
  readonly from: number
  readonly records: ReadonlyArray<Uint8Array>
}

/** Callbacks for a journal's progress and failures. */
export interface JournalListener {
  /** Awaited before each write. A rejection counts as a failed write. */
  beforeWrite?(): Promise<void> | undefined
  /**
   * Called when all writes up to and including `write` are durable. Never called synchronously from
   * `Journal.write()`.
   */
  onJournaled(write: number): void
  /**
   * Called when a disk operation fails. The journal retries a failed write indefinitely. Further write
   * failures are not reported until a write has succeeded.
   */
  onFailed(error: string): void
  /**
   * Called while the journal is being opened, if it discarded torn or corrupt data at its end. `position` is
   * the position of the last intact record, and `bytes` is the number of bytes discarded.
   */
  onCut(cut: { readonly position: number; readonly bytes: number }): void
  /**
   * Called on open, before the journal discards corrupt data that may include acknowledged records. Not
   * called if the discarded data is only an unfinished last write.
   */
  onDamaged?(): void
  /** Called with the path of each copy of a segment. */
  onCopied?(file: string): void
  /**
   * Called with the error message when journal writes start to fail. Called with undefined when writes
   * succeed again.
   */
  onBlocked?(error: string | undefined): void
}

/**
 * The journal operations that a running replica uses. `Journal` implements them on disk, and
 * `VolatileJournal` implements them without storing anything.
 */
export type ReplicaJournal = Pick<
  Journal,
  | "damagedBelow"
  | "verify"
  | "first"
  | "writeMs"
  | "records"
  | "write"
  | "trim"
  | "eraseBefore"
  | "copy"
  | "reset"
  | "close"
>

/**
 * The write-ahead journal of one replica's partition, stored in segment files. Records are addressed by
 * position, and can be appended, overwritten from a position onwards, or trimmed from the start. Writes that
 * arrive during a flush share the next flush (group commit). The caller must bound the number of queued
 * writes.
 */
export class Journal {
  readonly #directory: string
  readonly #name: string
  readonly #logId: string
  readonly #segmentBytesMax: number
  readonly #listener: JournalListener
  /** Segments in order, without gaps. Appends go to the last one. */
  #segments: Array<Segment>
  #handle: FileHandle | undefined
  #queue: Array<JournalWrite> = []
  #trimBelow = 0
  #erasure: { readonly position: number; readonly done: PromiseWithResolvers<void> } | undefined
  /**
   * Number of times `reset()` has been called. Used to suppress the `onJournaled` callback for a write that
   * was queued before a reset.
   */
  #resets = 0
  #resetsDone = 0
  /** Counts the truncations that have begun or ended, so it is odd during one. */
  #truncationEdges = 0
  /**
   * True until the journal is first written to or trimmed. `records()` may be called only while this flag is
   * true.
   */
  #untouched = true
  #running: Promise<void> | undefined
  /** The start time of the write in progress, if any. */
  #writingSinceMs: number | undefined
  #failing = false
  #closing = false
  #closed = false

  /** Opens a partition's journal in `directory`, creating the directory if necessary. */
  constructor(
    directory: string,
    of: ReplicaLocation & {
      readonly logId: string
      /** Size in bytes at which a new segment file is started. Default: 16 MiB. */
      readonly segmentBytesMax?: number
    },
    listener: JournalListener,
  ) {
    createPrivateFolder(directory)
    this.#directory = directory
    this.#name = fileStemOf(of)
    this.#logId = of.logId
    this.#segmentBytesMax = of.segmentBytesMax ?? SEGMENT_BYTES_MAX
    this.#listener = listener
    this.#segments = this.#open()
  }

  /**
   * Position of the first record that {@link records} returns. Undefined if the journal has no segment file.
   */
  get first(): number | undefined {
    return this.#resets > 0 ? undefined : this.#segments[0]?.first
  }

  /** The age of the write in progress. 0 if there is none. */
  get writeMs(): number {
    return this.#writingSinceMs === undefined ? 0 : performance.now() - this.#writingSinceMs
  }

  /**
   * Iterates, in order, over the records that were on disk when the journal was opened. Must be called before
   * any write.
   */
  *records(): Generator<Buffer, void> {
    if (this.#resets > 0) return
    invariant(
      this.#untouched,
      "the journal's existing records must be loaded from disk before the journal is modified",
    )
    for (const { file } of this.#segments) {
      const bytes = readFileSync(file)
      const header = decodeSegmentHeader(bytes)
      if (header === undefined) return // corrupted since it was opened
      for (const { record } of framesOf(bytes, header)) yield record
    }
  }

  /** The position after the last segment in which `verify` has found damage, until that segment is deleted. */
  get damagedBelow(): number | undefined {
    return this.#segments.findLast(({ isDamaged }) => isDamaged === true)?.end
  }

  /** Reads the segments back from the disk, one for each iteration, while writes go on. Never throws. */
  async *verify(): AsyncGenerator<{ readonly bytes: number; readonly damagedFile?: string }> {
    for (const segment of this.#segments.slice()) {
      const [expected, edges] = [{ ...segment }, this.#truncationEdges]
      const isCurrent = (): boolean =>
        !this.#closing && this.#resetsDone === this.#resets && this.#segments.includes(segment)
      if (!isCurrent()) continue
      const isIntact = await isSegmentIntact(expected)
      if (isIntact || !isCurrent() || edges % 2 === 1 || edges !== this.#truncationEdges) yield expected
      else {
        segment.isDamaged = true
        yield { bytes: expected.bytes, damagedFile: segment.file }
      }
    }
  }

  /** Queues a write that replaces all records from `write.from` onwards. */
  write(write: JournalWrite): void {
    if (this.#closed) return
    this.#untouched = false
    this.#queue.push(write)
    this.#wake()
  }

  /** Schedules deletion of the segments that contain only records before position `below`. */
  trim(below: number): void {
    if (this.#closed) return
    this.#untouched = false
    this.#trimBelow = Math.max(this.#trimBelow, below)
    this.#wake()
  }

  /**
   * Removes every record before `position` from the disk, also from the segment that holds later records. Calls
   * must not overlap.
   */
  eraseBefore(position: number): Promise<void> {
    if (this.#closing) return Promise.reject(new Error("the journal is closed"))
    this.#untouched = false
    this.#erasure = { position, done: Promise.withResolvers() }
    this.#wake()
    return this.#erasure.done.promise
  }

  /** Copies each segment to a file whose name adds `ending`. Throws on a disk error. */
  copy(ending: string): void {
    if (this.#resetsDone < this.#resets) return
    for (const { file } of this.#files())
      try {
        const copy = createCopy(`${file}.${ending}`, (unfinished) => copyFileSync(file, unfinished))
        this.#listener.onCopied?.(copy)
      } catch (cause) {
        if (existsSync(file)) throw cause // otherwise a trim has just deleted it
      }
  }

  /**
   * Empties the journal. The reset is durable on return. Pending writes are dropped without notification.
   * Throws on a disk error.
   */
  reset(): void {
    closeSync(openSync(this.#marker, "w"))
    fsyncPath(this.#directory)
    this.#resets++
    this.#queue = []
    this.#trimBelow = 0
    this.#wake()
  }

  /** Closes the journal. Resolves when all queued writes are durable, or a write has failed. */
  async close(): Promise<void> {
    this.#closing = true
    await this.#running
    this.#closed = true
    await this.#closeHandle()
  }

  get #end(): number {
    return this.#segments.at(-1)?.end ?? 0
  }

  /**
   * Path of the marker file that `reset()` creates. While that file exists, all segment files are invalid and
   * are waiting to be deleted.
   */
  get #marker(): string {
    return join(this.#directory, `${this.#name}.journal-reset`)
  }

  get #unfinishedSegment(): string {
    return join(this.#directory, `${this.#name}.journal-new`)
  }

  #file(first: number): string {
    return join(this.#directory, `${this.#name}.${first}.journal`)
  }

  /**
   * Returns the position of a segment's first record, parsed from the segment's file name. Returns undefined
   * if the file is not a segment of this journal.
   */
  #firstOf(name: string): number | undefined {
    const [, digits] = /^\.(\d{1,15})\.journal$/.exec(name.slice(this.#name.length)) ?? []
    return digits !== undefined && name.startsWith(this.#name) ? Number(digits) : undefined
  }

  /** Lists the segment files, sorted by first position. */
  #files(): Array<{ readonly first: number; readonly file: string }> {
    return readdirSync(this.#directory)
      .flatMap((name) => this.#firstOf(name) ?? [])
      .toSorted((a, b) => a - b)
      .map((first) => ({ first, file: this.#file(first) }))
  }

  /**
   * Renames the segment files that belong to a different log, so that the journal ignores them. Restores any
   * segment files of the current log that were renamed this way earlier.
   */
  #swapInOwnFiles(): void {
    const files = this.#files().map(({ file }) => ({
      file,
      logId: decodeSegmentHeader(readFileSync(file))?.logId,
    }))
    const isOurs = (name: string): boolean => this.#firstOf(name) !== undefined
    if (swapInDataFilesForLogId(this.#directory, files, this.#logId, isOurs)) fsyncPath(this.#directory)
  }

  /** Loads the segments up to the first torn or corrupt record, and discards the rest. */
  #open(): Array<Segment> {
    if (existsSync(this.#marker)) {
      for (const { file } of this.#files()) rmSync(file, { force: true })
      fsyncPath(this.#directory)
      rmSync(this.#marker, { force: true })
    }
    this.#swapInOwnFiles()
    rmSync(this.#unfinishedSegment, { force: true })
    const files = this.#files()
    const [uncut, cut] = files
    if (uncut !== undefined && cut !== undefined && isCutFrom(cut.file, uncut.file)) {
      rmSync(uncut.file)
      files.shift()
    }
    const segments: Array<Segment> = []
    let cutBytes = 0
    let isDamaged = false
    const onDamaged = (): void => {
      this.#listener.onDamaged?.()
      if (!isDamaged) this.copy(`damaged-at-${Date.now()}`)
      isDamaged = true
    }
    for (const { first, file } of files) {
      const bytes = readFileSync(file)
      const header = decodeSegmentHeader(bytes)
      const last = segments.at(-1)
      const follows = last === undefined || (header?.first === last.end && header.chain === last.chain)
      if (cutBytes > 0 || header === undefined || header.first !== first || !follows) {
        if (bytes.length > 0) onDamaged()
        cutBytes += bytes.length
        rmSync(file)
        continue
      }
      let [end, bytesWhole, chain] = [first, header.end, header.chain]
      for (const frame of framesOf(bytes, header))
        [end, bytesWhole, chain] = [frame.position + 1, frame.end, frame.chain]
      segments.push({ file, first, end, bytes: bytesWhole, chain })
      cutBytes += bytes.length - bytesWhole
      if (!isTornWrite(bytes.subarray(bytesWhole), { position: end, chain })) onDamaged()
      if (cutBytes > 0) truncateSync(file, bytesWhole)
    }
    if (cutBytes > 0) {
      const last = segments.at(-1)
      if (last !== undefined) fsyncPath(last.file)
      fsyncPath(this.#directory)
      this.#listener.onCut({ position: (last?.end ?? 1) - 1, bytes: cutBytes })
    }
    return segments
  }

  #wake(): void {
    this.#running ??= this.#run()
  }

  /** Performs pending resets, trims and writes, one at a time, until none remain. */
  async #run(): Promise<void> {
    await Promise.resolve() // lets writes from the same tick share a flush
    for (;;) {
      if (this.#resetsDone < this.#resets)
        await this.#retryUntilDone(() => this.#removeAllSegments(this.#resets))
      else if (this.#trimBelow > 0) await this.#removeTrimmedSegments()
      else if (this.#erasure !== undefined && (this.#queue[0]?.from ?? Infinity) >= this.#erasure.position) {
        const { position, done } = this.#erasure
        this.#erasure = undefined
        await this.#erase(position).then(done.resolve, done.reject)
      } else if (this.#queue.length > 0) await this.#flush()
      else break
      if (this.#closing && this.#failing) break
    }
    // Cleared in the same tick as the last check, so any later work starts a new run.
    this.#running = undefined
  }

  /**
   * Takes writes from the front of the queue, and persists them with a single sync. Stops taking writes at
   * the first write whose position does not directly follow the previous write, or once `FLUSH_BYTES_MAX` is
   * exceeded.
   */
  async #flush(): Promise<void> {
    const [first] = this.#queue
    invariant(first !== undefined, "the write queue must not be empty during a flush")
    const resets = this.#resets
    const { from } = first
    const records: Array<Uint8Array> = []
    let [count, bytes, last] = [0, 0, first]
    for (const next of this.#queue) {
      if (next.from !== from + records.length || bytes > FLUSH_BYTES_MAX) break
      for (const record of next.records) {
        records.push(record)
        bytes += record.length
      }
      last = next
      count++
    }
    this.#queue.splice(0, count)
    if (await this.#retryUntilDone(() => this.#writeRecords(from, records)))
      if (resets === this.#resets) this.#listener.onJournaled(last.write)
  }

  /** Retries `attempt` until it succeeds, or the journal is closed or reset. Returns whether it succeeded. */
  async #retryUntilDone(attempt: () => Promise<void>): Promise<boolean> {
    const resets = this.#resets
    for (;;) {
      try {
        await attempt()
        if (this.#failing) this.#listener.onBlocked?.(undefined)
        this.#failing = false
        return true
      } catch (cause) {
        await this.#closeHandle()
        const isFirstFailure = !this.#failing
        this.#failing = true
        if (isFirstFailure) {
          const error = cause instanceof Error ? cause.message : String(cause)
          this.#listener.onFailed(error)
          this.#listener.onBlocked?.(error)
        }
        // The disk may be full, and a pending trim can free space.
        if (this.#trimBelow > 0) await this.#removeTrimmedSegments()
        if (!this.#closing) await sleep(RETRY_MS)
        if (this.#closing || resets !== this.#resets) return false
      }
    }
  }

  /**
   * Writes and syncs records. Safe to retry after any failure, because segment metadata is updated only after
   * the sync.
   */
  async #writeRecords(from: number, records: ReadonlyArray<Uint8Array>): Promise<void> {
    await this.#listener.beforeWrite?.()
    this.#writingSinceMs = performance.now()
    await this.#store(from, records).finally(() => (this.#writingSinceMs = undefined))
  }

  async #store(from: number, records: ReadonlyArray<Uint8Array>): Promise<void> {
    if (from !== this.#end) {
      this.#truncationEdges++
      await this.#truncateFrom(from).finally(() => this.#truncationEdges++)
    }
    if (records.length === 0) return
    const last = this.#segments.at(-1)
    if (last !== undefined && last.bytes < this.#segmentBytesMax && last.isDamaged !== true) {
      const frames = encodeFrames(records, from, last.chain)
      this.#handle ??= await openForDurableWrites(last.file)
      await writeDurably(this.#handle, frames.bytes, last.bytes)
      last.bytes += frames.bytes.length
      last.end = from + records.length
      last.chain = frames.chain
    } else await this.#startSegment(from, records)
  }

  async #startSegment(from: number, records: ReadonlyArray<Uint8Array>): Promise<void> {
    await this.#closeHandle()
    const last = this.#segments.at(-1)
    const before = last?.chain ?? 0
    const header = encodeSegmentHeader({ logId: this.#logId, first: from, chain: before })
    const frames = encodeFrames(records, from, before)
    const bytes = Buffer.concat([header, frames.bytes])
    const file = this.#file(from)
    this.#handle = await openForDurableWrites(file, constants.O_CREAT | constants.O_TRUNC)
    await writeDurably(this.#handle, bytes, 0)
    await fsyncDirectory(this.#directory)
    if (last?.file === file) this.#segments.pop() // it was damaged, and had no record
    const end = from + records.length
    this.#segments.push({ file, first: from, end, bytes: bytes.length, chain: frames.chain })
  }

  /**
   * Removes all records from position `from` onwards. If `from` is past the end, removes everything, because
   * the journal cannot have gaps.
   */
  async #truncateFrom(from: number): Promise<void> {
    const begin = from > this.#end ? 0 : from
    await this.#closeHandle()
    for (;;) {
      const last = this.#segments.at(-1)
      if (last === undefined || last.first < begin) break
      await rm(last.file, { force: true })
      this.#segments.pop()
    }
    const last = this.#segments.at(-1)
    if (last !== undefined && begin < last.end) {
      const bytes = await readFile(last.file)
      const header = decodeSegmentHeader(bytes)
      const frames = header === undefined ? [] : [...framesOf(bytes, header)]
      const before = frames.find(({ position }) => position === begin - 1)
      if (before === undefined)
        throw new Error(`cannot truncate the journal at position ${begin}: ${last.file} is corrupt`)
      this.#handle = await openForDurableWrites(last.file)
      await this.#handle.truncate(before.end)
      await this.#handle.sync()
      last.end = begin
      last.bytes = before.end
      last.chain = before.chain
    }
    await fsyncDirectory(this.#directory)
  }

  /** Deletes trimmed segments one at a time, oldest first, so a crash never leaves a gap. */
  async #removeTrimmedSegments(): Promise<void> {
    const below = this.#trimBelow
    this.#trimBelow = 0
    try {
      const last = this.#segments.at(-1)
      if (last?.isDamaged === true && last.end <= below) await this.#startSegment(last.end, [])
      for (;;) {
        const [first, second] = this.#segments
        if (first === undefined || second === undefined || second.first > below) return
        await rm(first.file, { force: true })
        await fsyncDirectory(this.#directory)
        this.#segments.shift()
      }
    } catch (cause) {
      // The next trim deletes the remaining segments. The handle may be that of a segment that failed to start.
      await this.#closeHandle()
      this.#listener.onFailed(cause instanceof Error ? cause.message : String(cause))
    }
  }

  /** Replaces the segment that holds `position` with a copy that starts there, and deletes the earlier ones. */
  async #erase(position: number): Promise<void> {
    const first = Math.min(position, this.#end)
    for (
      let [old, next] = this.#segments;
      old !== undefined && old.first < first;
      [old, next] = this.#segments
    ) {
      if (next === undefined || next.first > first) {
        await this.#closeHandle()
        const file = this.#file(first)
        const bytes = await copySegmentTail(old, { file, first, unfinished: this.#unfinishedSegment })
        this.#segments[0] = { ...old, file, first, bytes }
        await fsyncDirectory(this.#directory)
      } else this.#segments.shift()
      await rm(old.file, { force: true })
      await fsyncDirectory(this.#directory)
    }
  }

  async #removeAllSegments(resets: number): Promise<void> {
    await this.#closeHandle()
    for (const { file } of this.#files()) await rm(file, { force: true })
    await fsyncDirectory(this.#directory)
    this.#segments = []
    await rm(this.#marker, { force: true })
    this.#resetsDone = resets
  }

  async #closeHandle(): Promise<void> {
    const handle = this.#handle
    this.#handle = undefined
    // A close error is harmless, because this handle is never used again.
    await handle?.close().catch(() => undefined)
  }
}

/** Whether `directory` contains a journal for this replica and log. Does not modify any file. */
export function hasJournal(directory: string, of: ConstructorParameters<typeof Journal>[1]): boolean {
  if (!existsSync(directory)) return false
  return readdirSync(directory)
    .filter((name) => name.startsWith(`${fileStemOf(of)}.`) && name.endsWith(".journal"))
    .some((name) => decodeSegmentHeader(readFileSync(join(directory, name)))?.logId === of.logId)
}

/** One file of the journal. The fields describe only the records that have been synced to disk. */
interface Segment {
  readonly file: string
  readonly first: number
  /** The position after the segment's last record. */
  end: number
  bytes: number
  /**
   * Checksum of the segment's last record. Each record's checksum also covers the previous record's checksum.
   */
  chain: number
  /** Set if the file no longer has these records. Nothing more is appended to it. */
  isDamaged?: boolean
}

/** A file that cannot be opened may just have been trimmed, or the process may lack descriptors. Only EIO is damage. */
async function isSegmentIntact({ file, bytes: size, end, chain }: Segment): Promise<boolean> {
  let bytes: Buffer
  try {
    bytes = (await readFile(file)).subarray(0, size)
  } catch (cause) {
    return !(cause instanceof Error && "code" in cause && cause.code === "EIO")
  }
  const header = decodeSegmentHeader(bytes)
  if (header === undefined) return false
  let [last, checkedBytes] = [{ position: header.first - 1, chain: header.chain, end: header.end }, 0]
  for (last of framesOf(bytes, header)) {
    if (last.end - checkedBytes < VERIFIED_BYTES_PER_TURN) continue
    checkedBytes = last.end
    await sleep(1)
  }
  return last.position + 1 === end && last.chain === chain
}

const VERIFIED_BYTES_PER_TURN = 256 * 1024
const SEGMENT_BYTES_MAX = 16 * 1024 * 1024
/**
 * Approximate maximum number of bytes written per disk sync. The limit keeps each sync short, so that the
 * oldest queued write is acknowledged promptly.
 */
const FLUSH_BYTES_MAX = 8 * 1024 * 1024
const RETRY_MS = 100
