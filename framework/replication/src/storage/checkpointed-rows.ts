import {
  type BucketKeys,
  isDeletedRow,
  isTombstone,
  KeyIndex,
  parseActorRowId,
  TombstoneIndex,
} from "@lockstep/actor"
import {
  type Digest,
  invariant,
  Malformed,
  ApproximateLruCache,
  type SessionId,
  StateTree,
  ownBytes,
  PAGE_TYPE,
  requireFreeStack,
  StoreDamaged,
} from "@lockstep/core"
import {
  RESIDENT_ACTOR_BYTES_MAX,
  type Checkpoint,
  COMMANDS_BETWEEN_CHECKPOINTS_MAX,
  CHECKPOINT_ROWS_PER_STEP,
  type CheckpointChanges,
  type CheckpointIndex,
  DELETED_ROWS_MIN,
  LOW_MEMORY_SPEEDUP,
  ROW_OVERHEAD_BYTES,
  WRITER_WAIT_MS_MAX,
  WRITER_WAIT_REASON,
  unwrittenBytesMaxNow,
} from "../protocol/checkpoint.ts"
import type { ReplicaOptions } from "../protocol/mode.ts"
import { SPLIT_ROW_ID } from "../split/state.ts"
import { parseActorRow, damagedRowError, isActorRowId, isPageRowId, parseSessionRowId } from "./row.ts"
import { DirtyRows, unlessDeleted } from "./dirty-rows.ts"
import { IncrementalCheckpoint } from "./incremental-checkpoint.ts"

/**
 * A checkpoint is due once the shared log has grown by this many entries since the last checkpoint. Replicas
 * append entries even when the group is idle, and the log can be truncated only after a checkpoint.
 */
const LOG_ENTRIES_MAX = 10_000
/**
 * Number of timer ticks to wait for a checkpoint write to reach the disk. After this timeout, the replica
 * takes a new checkpoint.
 */
const PERSIST_TIMEOUT_TICKS = 40
/** The checkpoints that free the space of deleted rows begin this many ticks after the last deletion or checkpoint. */
const QUIET_TICKS = 100
/** The modes that use this class tick every 50 ms. */
const WRITER_WAIT_TICKS_MAX = WRITER_WAIT_MS_MAX / 50
/** Default number of committed records between checkpoints. */
const CHECKPOINT_EVERY = 1000
/** Moving this many stored rows to the cache takes a few milliseconds. */
const RELEASED_ROWS_PER_STEP = 2048

/**
 * How far a checkpoint reaches. `position` is the last record of the replica's local journal that the
 * checkpoint includes. `log` is the corresponding position in the group's shared log.
 */
export interface CheckpointedPositions {
  readonly position: number
  /**
   * Position of the last entry of the shared log that the checkpoint covers; 0 if the replica had read no
   * entry.
   */
  readonly log: number
}

/**
 * Holds a replica's rows (the encoded state of each actor and client session), and takes checkpoints of them.
 * Used in the modes in which replicas receive the results of commands instead of executing every command.
 * Rows that changed since the last checkpoint are held in memory. Other rows may be only on disk.
 */
export class CheckpointedRows {
  /** Set this to request a checkpoint before one is due. */
  wantsCheckpoint = false
  readonly #options: ReplicaOptions
  readonly #every: number
  #tree = new StateTree()
  readonly #rows = new DirtyRows()
  readonly #tombstones = new TombstoneIndex()
  readonly #keys: KeyIndex
  readonly #types = new Set<string>()
  /**
   * Cache of recently used rows that have not changed since they were written to disk. The cache exists
   * because a disk read takes longer than executing a command.
   */
  readonly #cache: ApproximateLruCache<string, Uint8Array>
  /**
   * The new digests of the buckets that have been rehashed since the last checkpoint began, by bucket index.
   */
  #buckets = new Map<number, Digest>()
  #actors = 0
  /**
   * The journal and log positions covered by the most recently started checkpoint. `#commands`, `#bytes` and
   * `#logBytes` count the work done since that checkpoint started.
   */
  #taken: CheckpointedPositions = { position: 0, log: 0 }
  #commands = 0
  #bytes = 0
  #logBytes = 0
  /** The rows deleted since the last checkpoint began, and before that. The disk keeps the last two checkpoints. */
  #deleted = { recent: 0, earlier: 0 }
  #quietTicks = 0
  #partial: IncrementalCheckpoint | undefined
  /** The remaining steps that move the rows of the last stored checkpoint to the cache. */
  #releasing: ReturnType<DirtyRows["release"]> | undefined
  /**
   * True while the next step of the checkpoint in progress is scheduled but has not run yet. The replica
   * schedules a step by emitting a `Continue` output, and runs the step when the host sends back a `Continue`
   * input.
   */
  #isContinuePending = false
  /** Whether a checkpoint is being taken or written to disk. */
  #isPersisting = false
  /** The size of all records that this replica has committed. */
  #totalBytes = 0
  /** Checkpoints not yet confirmed on disk, each with `#totalBytes` at its start. There are several if the disk is slow. */
  #unpersisted: ReadonlyArray<CheckpointedPositions & { readonly totalBytes: number }> = []
  /** Ticks since the last checkpoint was handed to the disk. */
  #waited = 0
  /** Ticks in which the writer was behind, since it has last finished a checkpoint. */
  #behindTicks = 0
  /**
   * The positions covered by the latest checkpoint on disk. `before` is the journal position of the previous
   * checkpoint.
   */
  #lastPersisted = { position: 0, log: 0, before: 0 }

  constructor(options: ReplicaOptions) {
    this.#options = options
    this.#every = options.checkpointEveryBatches ?? CHECKPOINT_EVERY
    this.#cache = new ApproximateLruCache(
      options.actorBytesMax ?? RESIDENT_ACTOR_BYTES_MAX,
      bytesInMemory,
      ownBytes,
    )
    this.#keys = new KeyIndex(
      options.shelf,
      () => Array.from(this.#rows.committed(), ([id]) => id),
      options.shelf && ((bucket, prefix, ids) => this.#tree.isCoveredBy(bucket, prefix, ids)),
    )
  }

  /** Number of actors, without tombstones and pages. */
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
   * Whether the replica must take no further changes, because enough for the next checkpoint have arrived while an
   * earlier one is still unwritten. Changed rows leave memory only once they are written.
   */
  get isWriterBehind(): boolean {
    const [oldest] = this.#unpersisted
    return oldest !== undefined && this.#totalBytes - oldest.totalBytes >= unwrittenBytesMaxNow(this.#options)
  }

  /** The reason for the operator, once the writer has been behind for longer than a working disk needs. */
  get waitReason(): string | undefined {
    return this.isWriterBehind && this.#behindTicks > WRITER_WAIT_TICKS_MAX ? WRITER_WAIT_REASON : undefined
  }

  /**
   * Loads the rows of a checkpoint, and returns the rows that hold client sessions. Throws Malformed if the
   * root hash of all the rows differs from `root`.
   */
  restore(checkpoint: Checkpoint, root: Digest): ReadonlyMap<SessionId, Uint8Array> {
    const sessions = new Map<SessionId, Uint8Array>()
    const { index } = checkpoint
    if (index !== undefined) this.#adopt(index)
    for (const [id, bytes] of checkpoint.rows) {
      if (index === undefined) this.#tree.set(id, bytes)
      if (id === SPLIT_ROW_ID) continue
      const row = parseActorRow(id, bytes)
      if (row === undefined) sessions.set(parseSessionRowId(id), bytes)
      else {
        this.#types.add(row.type)
        this.#tombstones.update(id, bytes)
        if (!isTombstone(bytes) && row.type !== PAGE_TYPE) this.#actors++
        if (this.#options.shelf === undefined) this.#rows.pin(id, bytes)
      }
    }
    if (this.#tree.root() !== root)
      throw new Malformed("the checkpoint's rows do not match the digest in its header")
    this.#tree.takeChanges()
    return sessions
  }

  #adopt({ tree, actorCounts }: CheckpointIndex): void {
    invariant(this.#options.shelf !== undefined, "an actor that is not restored can be read from disk")
    this.#tree = tree
    for (const [type, count] of actorCounts) {
      this.#types.add(type)
      if (type !== PAGE_TYPE) this.#actors += count
    }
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
    if (known !== undefined) return unlessDeleted(known)
    if (this.#options.shelf === undefined || !this.#tree.has(id)) return undefined
    if (isPageRowId(id)) requireFreeStack() // user code reads pages, and an overflow must not stop the store halfway
    const bytes = this.#options.shelf.read(id)
    if (bytes === undefined || !this.#tree.holds(id, bytes)) throw damagedRowError(id)
    this.#cache.set(id, bytes)
    return bytes
  }

  /**
   * Finds the keys of a class's committed actors, without the rows that `isListed` rejects. The result is valid
   * until the rows change.
   */
  keysOf(type: string, isListed: (id: string) => boolean = () => true): BucketKeys {
    return this.#keys.keysOf(type, (id) => this.#isActor(id, this.#rows.get(id, "committed")) && isListed(id))
  }

  /** Whether a row's committed value has changed since the last checkpoint began. */
  isChanged(id: string): boolean {
    return this.#rows.isChanged(id)
  }

  /** Returns the classes that have had a committed actor since the replica started. */
  types(): Iterable<string> {
    return this.#types
  }

  /** Returns the ids of up to `countMax` committed tombstones that have expired. The caller deletes them. */
  expiredTombstones(nowMs: number, countMax?: number): ReadonlyArray<string> {
    return this.#tombstones.expired(nowMs, countMax)
  }

  /** Returns the ids of all committed tombstones. */
  tombstones(): Iterable<string> {
    return this.#tombstones.ids()
  }

  /** Whether an actor's committed row exists and is no tombstone. `dirty` is its value in memory, if any. */
  #isActor(id: string, dirty: Uint8Array | undefined): boolean {
    if (dirty !== undefined) return !isDeletedRow(dirty) && !isTombstone(dirty)
    return this.#tree.has(id) && !this.#tombstones.has(id)
  }

  /** Iterates over the committed rows of all actors, including tombstones. */
  *all(): Generator<readonly [id: string, bytes: Uint8Array]> {
    const changed = new Set<string>()
    for (const [id, bytes] of this.#rows.committed()) {
      changed.add(id)
      if (isActorRowId(id) && !isDeletedRow(bytes)) yield [id, bytes]
    }
    for (const [id, bytes] of this.#options.shelf?.rows() ?? [])
      if (isActorRowId(id) && !changed.has(id)) yield [id, bytes]
  }

  /**
   * Stores `bytes` as the uncommitted value of a row. `position` is the journal position of the record that
   * wrote the value. The row's committed value is unchanged. `DELETED_ROW` deletes the row.
   */
  setUncommitted(id: string, bytes: Uint8Array, position: number): void {
    this.#rows.setUncommitted(id, bytes, position)
  }

  /** Discards all uncommitted changes. */
  discardUncommitted(): void {
    this.#rows.discardUncommitted()
  }

  /**
   * Sets the committed value of an actor's or client session's row. Undefined and `DELETED_ROW` delete it.
   * `position` is the journal position of the record that made the change.
   */
  change(id: string, bytes: Uint8Array | undefined, position: number): void {
    // Without a disk, the row stays for good, and must not retain the record that it is a part of.
    const isPermanent = this.#options.shelf === undefined && unlessDeleted(bytes) !== undefined
    const before = this.#rows.change(id, bytes && isPermanent ? ownBytes(bytes) : bytes, position)
    if (!isActorRowId(id)) return
    const existed = this.#isActor(id, before)
    const exists = bytes !== undefined && this.#isActor(id, bytes)
    this.#tombstones.update(id, bytes)
    if (exists && !existed) this.#addActor(id)
    else if (existed && !exists) this.#removeActor(id)
    if (exists !== existed && !isPageRowId(id)) this.#actors += exists ? 1 : -1
    if (this.#options.shelf !== undefined || unlessDeleted(bytes) !== undefined) return
    this.#tree.delete(id)
    this.#rows.forget(id)
  }

  #removeActor(id: string): void {
    this.#keys.remove(id)
    this.#deleted.recent++
    this.#quietTicks = 0
  }

  #addActor(id: string): void {
    this.#keys.add(id)
    const type = parseActorRowId(id)?.type
    if (type !== undefined) this.#types.add(type)
  }

  /**
   * Adds the number of commands and bytes in a committed journal record to the totals that determine when the
   * next checkpoint is due.
   */
  committed(commands: number, bytes: number): void {
    this.#commands += commands
    this.#bytes += bytes
    this.#totalBytes += bytes
  }

  /**
   * Records that the replica has read `bytes` bytes from the shared log. These bytes make the next checkpoint
   * due sooner, because the log can be truncated only after a checkpoint.
   */
  read(bytes: number): void {
    this.#logBytes += bytes
  }

  /**
   * Whether a checkpoint should begin now, given the committed journal position and the log position. Always
   * false for a replica without a disk, which keeps all rows in memory.
   */
  isDue({ position, log }: CheckpointedPositions): boolean {
    if (this.#options.shelf === undefined || this.#isPersisting || this.#releasing !== undefined) return false
    if (this.#rows.changedCount >= this.#headroom) return true
    return this.wantsCheckpoint || this.#progress(position) >= 1 || log - this.#taken.log >= LOG_ENTRIES_MAX
  }

  /**
   * Begins a checkpoint of the committed rows. Once all rows are hashed, `seal` is called with the root hash,
   * and must return the checkpoint's encoded header.
   */
  begin(extent: CheckpointedPositions, seal: (root: Digest) => Buffer): void {
    invariant(this.#releasing === undefined, "a checkpoint begins only when it is due")
    const { position } = extent
    const [rows, buckets, tree] = [this.#rows.take(), this.#buckets, this.#tree]
    this.#buckets = new Map()
    this.#partial = new IncrementalCheckpoint({ position, rows, buckets, tree, seal })
    this.#taken = extent
    this.#commands = this.#bytes = this.#logBytes = this.#quietTicks = 0
    this.#deleted = { recent: 0, earlier: this.#deleted.recent }
    this.#unpersisted = [...this.#unpersisted, { ...extent, totalBytes: this.#totalBytes }]
    this.#isPersisting = true
    this.wantsCheckpoint = false
    this.#partial.proceed(this.#rowsAtATime)
  }

  /**
   * If the checkpoint in progress has been fully hashed, stops tracking it and returns its changes, to be
   * written to disk. Otherwise returns undefined.
   */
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
    if ((this.#partial ?? this.#releasing) === undefined || this.#isContinuePending) return false
    return (this.#isContinuePending = true)
  }

  /**
   * Runs the next step of the checkpoint in progress, by hashing more of its rows. The step is sized so that
   * this checkpoint finishes before the next checkpoint is due. Once the checkpoint is stored, the steps
   * release its rows. Call this when the replica receives a `Continue` input.
   */
  proceed(position: number): void {
    this.#isContinuePending = false
    this.#partial?.proceed(this.#rowsAtATime, this.#progress(position))
    this.#release()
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
    this.#lastPersisted = { position, log: kept.log, before: this.#lastPersisted.position }
    this.#behindTicks = 0
    this.#keys.reset()
    const isLowOnMemory = this.#headroom < Infinity
    if (isLowOnMemory) this.#cache.shrink()
    this.#releasing = this.#rows.release(position, isLowOnMemory ? Infinity : RELEASED_ROWS_PER_STEP)
    this.#release()
    return true
  }

  #release(): void {
    const step = this.#releasing?.next()
    if (step === undefined) return
    if (step.done === true) this.#releasing = undefined
    // The rows of deleted actors are rarely read again.
    const isCached = ([id, bytes]: readonly [string, Uint8Array]): boolean =>
      isActorRowId(id) && this.#isActor(id, bytes)
    for (const row of step.value) if (!isCached(row)) this.#cache.delete(row[0])
    for (const [id, bytes] of inOneBuffer(step.value.filter(isCached))) this.#cache.set(id, bytes)
  }

  /**
   * Call once per tick. If writing a checkpoint to disk times out, requests a new checkpoint. Throws StoreDamaged if
   * the store is beyond repair.
   */
  tick(): void {
    const damage = this.#options.storeDamage?.()
    if (damage !== undefined) throw new StoreDamaged(damage)
    const { recent, earlier } = this.#deleted
    if (++this.#quietTicks === QUIET_TICKS && Math.max(recent, earlier) >= DELETED_ROWS_MIN)
      this.wantsCheckpoint = true
    if (this.isWriterBehind) this.#behindTicks++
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
      this.#bytes / Math.min(checkpointEveryBytes, unwrittenBytesMaxNow(this.#options)),
      this.#logBytes / checkpointEveryBytes,
    )
  }

  get #headroom(): number {
    return this.#options.actorHeadroom?.() ?? Infinity
  }

  get #rowsAtATime(): number {
    const rows = this.#options.checkpointRows ?? CHECKPOINT_ROWS_PER_STEP
    return this.#headroom < Infinity ? LOW_MEMORY_SPEEDUP * rows : rows
  }
}

/** Estimates the memory used by a row and its map entry. */
function bytesInMemory(row: Uint8Array): number {
  return ROW_OVERHEAD_BYTES + row.length
}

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
