import { type Digest, Malformed, ApproximateLruCache, type SessionId, StateTree } from "@lockstep/core"
import {
  RESIDENT_ACTOR_BYTES_MAX,
  type Checkpoint,
  COMMANDS_BETWEEN_CHECKPOINTS_MAX,
  CHECKPOINT_ROWS_PER_STEP,
  type CheckpointChanges,
} from "../protocol/checkpoint.ts"
import type { ReplicaOptions } from "../protocol/mode.ts"
import { parseActorRow, damagedRowError, isActorRowId, parseSessionRowId } from "./row.ts"
import { DirtyRows } from "./dirty-rows.ts"
import { IncrementalCheckpoint } from "./incremental-checkpoint.ts"

/**
 * A checkpoint is due after this many log entries. Even an idle group's replicas append entries, and the log
 * must not grow forever.
 */
const LOG_ENTRIES_MAX = 10_000
/** Ticks to wait for a checkpoint to reach the disk before taking it again. */
const PERSIST_TIMEOUT_TICKS = 40
/** Default number of committed records between checkpoints. */
const CHECKPOINT_EVERY = 1000

/** The journal position and the log position that a checkpoint covers. */
export interface CheckpointedPositions {
  readonly position: number
  /**
   * Position of the last entry of the shared log that the checkpoint covers; 0 if the replica had read no
   * entry.
   */
  readonly log: number
}

/**
 * Holds a replica's rows and takes their checkpoints, in modes that replicate results instead of commands.
 * Rows changed since the last checkpoint are in memory; the rest may be only on disk.
 */
export class CheckpointedRows {
  /** Set this to request a checkpoint before one is due. */
  wantsCheckpoint = false
  readonly #options: ReplicaOptions
  readonly #every: number
  readonly #tree = new StateTree()
  readonly #rows = new DirtyRows()
  /**
   * Recently used rows that are unchanged on disk. Cached, because a disk read takes longer than executing a
   * command.
   */
  readonly #cache: ApproximateLruCache<string, Uint8Array>
  /** Bucket digests computed since the last checkpoint began. */
  #buckets = new Map<number, Digest>()
  #actors = 0
  /**
   * The positions covered by the most recently started checkpoint. The counters below count from the start of
   * that checkpoint.
   */
  #taken: CheckpointedPositions = { position: 0, log: 0 }
  #commands = 0
  #bytes = 0
  #logBytes = 0
  #partial: IncrementalCheckpoint | undefined
  /**
   * Whether the replica has emitted a `Continue` output to resume the checkpoint later, and still awaits the
   * matching input.
   */
  #isContinuePending = false
  /** Whether a checkpoint is being taken or written to disk. */
  #isPersisting = false
  /** Checkpoints not yet confirmed on disk. There are several if the disk is slow. */
  #unpersisted: ReadonlyArray<CheckpointedPositions> = []
  /** Ticks since the last checkpoint was handed to the disk. */
  #waited = 0
  /**
   * The positions covered by the latest checkpoint on disk. `before` is the journal position of the previous
   * checkpoint.
   */
  #lastPersisted = { position: 0, log: 0, before: 0 }

  constructor(options: ReplicaOptions) {
    this.#options = options
    this.#every = options.checkpointEveryBatches ?? CHECKPOINT_EVERY
    this.#cache = new ApproximateLruCache(options.actorBytesMax ?? RESIDENT_ACTOR_BYTES_MAX, bytesInMemory)
  }

  get actors(): number {
    return this.#actors
  }

  /**
   * The journal and log positions covered by the latest checkpoint on disk. `before` is the journal position
   * of the previous checkpoint.
   */
  get lastPersisted(): CheckpointedPositions & { readonly before: number } {
    return this.#lastPersisted
  }

  /**
   * Loads a checkpoint's rows, and returns its session rows. Throws Malformed unless the rows have the digest
   * `root`.
   */
  restore(checkpoint: Checkpoint, root: Digest): ReadonlyMap<SessionId, Uint8Array> {
    const sessions = new Map<SessionId, Uint8Array>()
    for (const [id, bytes] of checkpoint.rows) {
      this.#tree.set(id, bytes)
      if (parseActorRow(id, bytes) === undefined) sessions.set(parseSessionRowId(id), bytes)
      else {
        this.#actors++
        if (this.#options.shelf === undefined) this.#rows.pin(id, bytes)
      }
    }
    if (this.#tree.root() !== root)
      throw new Malformed("the checkpoint's rows do not match the digest in its header")
    this.#tree.takeChanges()
    return sessions
  }

  /** Records the journal and log positions covered by the checkpoint that the replica starts from. */
  startAt(extent: CheckpointedPositions): void {
    this.#taken = extent
    this.#lastPersisted = { ...extent, before: extent.position }
  }

  /**
   * Returns the committed value of a row. If `seen` is `"all"`, returns the latest value even if it is
   * uncommitted. Throws Malformed if the row on disk is damaged.
   */
  get(id: string, seen: "committed" | "all" = "committed"): Uint8Array | undefined {
    const known = this.#rows.get(id, seen) ?? this.#cache.get(id)
    if (known !== undefined) return known
    if (this.#options.shelf === undefined || !this.#tree.has(id)) return undefined
    const bytes = this.#options.shelf.read(id)
    if (bytes === undefined || !this.#tree.holds(id, bytes)) throw damagedRowError(id)
    this.#cache.set(id, bytes)
    return bytes
  }

  /** Iterates over the committed rows of all actors. */
  *all(): Generator<readonly [id: string, bytes: Uint8Array]> {
    const changed = new Set<string>()
    for (const [id, bytes] of this.#rows.committed()) {
      changed.add(id)
      if (isActorRowId(id)) yield [id, bytes]
    }
    for (const [id, bytes] of this.#options.shelf?.rows() ?? [])
      if (isActorRowId(id) && !changed.has(id)) yield [id, bytes]
  }

  /** Sets a row as written by the uncommitted record at `position`. */
  setUncommitted(id: string, bytes: Uint8Array, position: number): void {
    this.#rows.setUncommitted(id, bytes, position)
  }

  /** Discards all uncommitted changes. */
  discardUncommitted(): void {
    this.#rows.discardUncommitted()
  }

  /**
   * Sets an actor's or session's row as written by the committed record at `position`. Undefined deletes it.
   */
  change(id: string, bytes: Uint8Array | undefined, position: number): void {
    const isNew = this.#rows.change(id, bytes, position)
    if (isNew && isActorRowId(id) && !this.#tree.has(id)) this.#actors++
  }

  /** Counts a committed record's commands and bytes towards the next checkpoint. */
  committed(commands: number, bytes: number): void {
    this.#commands += commands
    this.#bytes += bytes
  }

  /** Counts log bytes towards the next checkpoint, because only a checkpoint frees their space. */
  read(bytes: number): void {
    this.#logBytes += bytes
  }

  /**
   * Whether a checkpoint should begin now, given the committed journal position and the log position. Always
   * false for a replica without a disk, which keeps all rows in memory.
   */
  isDue({ position, log }: CheckpointedPositions): boolean {
    if (this.#options.shelf === undefined || this.#isPersisting) return false
    return this.wantsCheckpoint || this.#progress(position) >= 1 || log - this.#taken.log >= LOG_ENTRIES_MAX
  }

  /** Begins a checkpoint of the committed rows. `seal` encodes its header from the root digest. */
  begin(extent: CheckpointedPositions, seal: (root: Digest) => Buffer): void {
    const { position } = extent
    const [rows, buckets, tree] = [this.#rows.take(), this.#buckets, this.#tree]
    this.#buckets = new Map()
    this.#partial = new IncrementalCheckpoint({ position, rows, buckets, tree, seal })
    this.#taken = extent
    this.#commands = this.#bytes = this.#logBytes = 0
    this.#unpersisted = [...this.#unpersisted, extent]
    this.#isPersisting = true
    this.wantsCheckpoint = false
    this.#partial.proceed(this.#rowsAtATime)
  }

  /** Removes and returns the checkpoint in progress, once it is complete. */
  complete(): CheckpointChanges | undefined {
    const complete = this.#partial?.complete
    if (complete === undefined) return undefined
    this.#partial = undefined
    this.#waited = 0
    return complete
  }

  /**
   * Whether the replica should emit a `Continue` output to schedule the next step of the checkpoint in
   * progress. After returning true, returns false until `proceed()` is called.
   */
  needsContinue(): boolean {
    if (this.#partial === undefined || this.#isContinuePending) return false
    return (this.#isContinuePending = true)
  }

  /**
   * Handles `Continue`: advances the checkpoint in progress, fast enough to finish before the next is due.
   */
  proceed(position: number): void {
    this.#isContinuePending = false
    this.#partial?.proceed(this.#rowsAtATime, this.#progress(position))
  }

  /** Records that the checkpoint at `position` is on disk. Returns false if that was already known. */
  persisted(position: number): boolean {
    const kept = this.#unpersisted.findLast((taken) => taken.position === position)
    if (kept === undefined) return false
    this.#unpersisted = this.#unpersisted.filter((taken) => taken.position > position)
    if (position === this.#taken.position) {
      this.#partial?.proceed(Number.POSITIVE_INFINITY) // an earlier attempt at this position was persisted
      this.#isPersisting = false
    }
    this.#lastPersisted = { ...kept, before: this.#lastPersisted.position }
    const rows = this.#rows.persisted(position).filter(([id]) => isActorRowId(id))
    for (const [id, bytes] of inOneBuffer(rows)) this.#cache.set(id, bytes)
    return true
  }

  /**
   * Call once per tick. If writing a checkpoint to disk times out, requests a new checkpoint. A failed write
   * is not retried by itself: its changes are written together with the next checkpoint.
   */
  tick(): void {
    if (this.#partial !== undefined || !this.#isPersisting || ++this.#waited < PERSIST_TIMEOUT_TICKS) return
    this.#isPersisting = false
    this.wantsCheckpoint = true
  }

  /** Returns the digest tree of all committed rows. */
  tree(): StateTree {
    this.#partial?.proceed(Number.POSITIVE_INFINITY) // finish it before applying later changes
    for (const { id, bytes } of this.#rows.changed)
      if (bytes === undefined) this.#tree.delete(id)
      else this.#tree.set(id, bytes)
    for (const [bucket, now] of this.#tree.takeChanges()) this.#buckets.set(bucket, now)
    return this.#tree
  }

  /** Returns the progress towards the next checkpoint: 0 when one has just begun, 1 when the next is due. */
  #progress(position: number): number {
    const { checkpointEveryBytes = Number.POSITIVE_INFINITY } = this.#options
    return Math.max(
      (position - this.#taken.position) / this.#every,
      this.#commands / COMMANDS_BETWEEN_CHECKPOINTS_MAX,
      this.#bytes / checkpointEveryBytes,
      this.#logBytes / checkpointEveryBytes,
    )
  }

  get #rowsAtATime(): number {
    return this.#options.checkpointRows ?? CHECKPOINT_ROWS_PER_STEP
  }
}

/** Estimates the memory used by a row and its map entry. */
function bytesInMemory(row: Uint8Array): number {
  return ROW_OVERHEAD_BYTES + row.length
}

const ROW_OVERHEAD_BYTES = 256

/**
 * Copies the rows into one new buffer before they are cached. The original rows are slices of larger message
 * buffers, so caching them would retain memory that the cache's size limit does not account for.
 */
function* inOneBuffer(
  rows: ReadonlyArray<readonly [id: string, bytes: Uint8Array]>,
): Generator<readonly [id: string, bytes: Uint8Array]> {
  const buffer = Buffer.allocUnsafeSlow(rows.reduce((size, [, { length }]) => size + length, 0))
  let start = 0
  for (const [id, bytes] of rows) {
    const end = start + bytes.length
    buffer.set(bytes, start)
    yield [id, buffer.subarray(start, end)]
    start = end
  }
}
