import { join } from "node:path"
import { type Digest, Malformed, type Partition, ROSTER_REPLICAS_MAX } from "@lockstep/core"
import {
  transferRepliesTo,
  type Checkpoint,
  type CheckpointChanges,
  type ProbationState,
  type ReplicationMode,
  type CheckpointReader,
  type CheckpointTransferSource,
  type StagedBucket,
  type StagedCheckpoint,
  mergeCheckpointDeltas,
  type TransferReply,
  type TransferRequest,
} from "@lockstep/replication"
import type { HostEvent } from "../reports/host-event.ts"
import { scheduleNextSlice, TimeSlicer } from "../timing/time-slicer.ts"
import { CheckpointStore, type HeaderRow } from "./store.ts"
import type { ReplicaTimings } from "../telemetry/metrics/replica-timings.ts"
import { ProbationMarker } from "./probation-marker.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { processActorHeadroom } from "./memory-limits.ts"
import type { WalFlush } from "./wal-flush.ts"

/** How long a checkpoint is retained after a peer last requested it. */
const PINNED_MS = 30_000
/** A failed write is repeated after this time, because an idle partition takes no further checkpoint. */
const RETRY_MS = 2000

/**
 * Writes while memory is low. Only a written checkpoint frees memory, so callers wait for it. All partitions share
 * this slicer, so that together they never block the thread for long.
 */
const urgentSlicer = new TimeSlicer({ shareMax: 0.9, sliceMsMax: 100 })

/**
 * Called when the checkpoint at `seq` is durable. `fetched` is the position of the oldest checkpoint that a
 * peer has read recently.
 */
type PersistedListener = (seq: number, fetched: number | undefined) => void

/**
 * Persists one partition's checkpoints in the background, restores the newest one at start, and serves
 * checkpoints to peers.
 */
export class CheckpointPersister {
  readonly #store: CheckpointStore
  readonly #probationMarker: ProbationMarker
  readonly #partition: Partition
  readonly #onEvent: (event: HostEvent) => void
  readonly #onPersisted: PersistedListener
  /** Timing metrics. Undefined if metrics are disabled. */
  readonly #times: ReplicaTimings | undefined
  /**
   * The checkpoint changes that are waiting to be written to disk. If a write fails, its changes are merged
   * back into this field.
   */
  #pendingChanges: CheckpointChanges | undefined
  #writing: CheckpointWrite | undefined
  /** The write that is committed, but not durable yet. The next one waits for it, so that the WAL stays bounded. */
  #flushing: CheckpointWrite | undefined
  readonly #slicer = new TimeSlicer()
  #isScheduled = false
  #retry: NodeJS.Timeout | undefined
  #isErasing = false
  /**
   * For each peer that is downloading a checkpoint: the position of that checkpoint, and the time until which
   * the checkpoint must not be deleted.
   */
  readonly #pinned = new Map<string, { readonly seq: number; readonly untilMs: number }>()
  /**
   * Checkpoints below this position may be deleted, unless a peer is already downloading them. No peer will
   * start a new download of such a checkpoint.
   */
  #floor = 0
  #closed = false

  constructor(
    dataDir: string,
    of: ReplicaLocation & {
      readonly logId: string
      readonly storage: ReplicationMode["storage"]
      readonly times?: ReplicaTimings | undefined
    },
    onEvent: (event: HostEvent) => void,
    onPersisted: PersistedListener,
  ) {
    this.#store = new CheckpointStore(dataDir, of, of.storage === "shards" ? "large" : "small")
    this.#probationMarker = new ProbationMarker(join(dataDir, `${fileStemOf(of)}.trial`))
    this.#partition = of.partition
    this.#times = of.times
    this.#onEvent = onEvent
    this.#onPersisted = onPersisted
  }

  /**
   * Returns the options through which the replica protocol accesses the stored checkpoint. `shelf` reads
   * actors that were evicted from memory. `staged` lists the digests of the buckets that are already on disk
   * and need not be fetched from peers. Each iteration of `staged` queries the disk again.
   */
  protocolOptions(): { readonly shelf: CheckpointReader; readonly staged: Iterable<Digest> } {
    const store = this.#store
    return { shelf: store, staged: { [Symbol.iterator]: () => store.held().values() } }
  }

  /**
   * Returns `{ probation: "open" }` if the replica is on probation, otherwise an empty object. Probation is
   * recorded in its own file, so it survives a restart and the loss of the checkpoint database.
   */
  probationOptions(): { readonly probation?: ProbationState } {
    return this.#probationMarker.isOpen ? { probation: "open" } : {}
  }

  /** Records on disk whether the replica is on probation. */
  setProbation(probation: ProbationState): void {
    if (probation === "open") this.#probationMarker.begin()
    else this.#probationMarker.end()
  }

  /**
   * Loads the newest checkpoint, calls `make` with it, and returns the result of `make`. Returns undefined if
   * there is no checkpoint. If the checkpoint is corrupt, recreates an empty checkpoint database and returns
   * undefined. Throws if reading fails for another reason, such as a locked file. An error from `make` is
   * rethrown unless it indicates corruption.
   */
  restore<Protocol>(make: (checkpoint: Checkpoint) => Protocol | undefined): Protocol | undefined {
    this.#dropChanges() // they belong to the previous instance
    try {
      const checkpoint = this.#store.load()
      const { aside: file } = this.#store
      if (file !== undefined) this.#onEvent({ event: "put-aside", partition: this.#partition, file })
      if (checkpoint === undefined) return undefined
      return make(checkpoint)
    } catch (cause) {
      const isDamaged =
        cause instanceof Malformed || (isSqliteError(cause) && CORRUPTION_CODES.has(cause.errcode))
      if (!isDamaged) {
        if (!isSqliteError(cause)) throw cause
        throw new Error(
          `Cannot read this replica's checkpoint (${cause.message}). Nothing was changed. Check whether the disk that holds dataDir is full or another process has the file open, then restart the replica.`,
          { cause },
        )
      }
      this.#onEvent({ event: "checkpoint-damaged", partition: this.#partition, error: cause.message })
      this.#recreate()
      return undefined
    }
  }

  /**
   * Queues a checkpoint's changes to be written in the background. The write runs in short time slices, so
   * that it does not delay replies to clients.
   */
  persist(changes: CheckpointChanges): void {
    this.#pendingChanges = mergeCheckpointDeltas(this.#pendingChanges, changes)
    this.#scheduleWrite()
  }

  /**
   * Allows the next checkpoint write to delete the checkpoints older than position `below`. Call this once
   * f+1 replicas hold the checkpoint at `below`.
   */
  release(below: number): void {
    this.#floor = below
  }

  /**
   * Erases the checkpoints before position `seq` from the disk, even if a peer is downloading them. New
   * checkpoints wait in memory meanwhile.
   */
  async eraseBefore(seq: number): Promise<void> {
    while (this.#writing !== undefined) this.#write() // finish the open transaction first
    this.#isErasing = true
    try {
      await this.#store.eraseBefore(seq)
    } finally {
      this.#isErasing = false
      if (this.#pendingChanges !== undefined) this.#scheduleWrite()
    }
  }

  /** Stores one bucket of a checkpoint that is being fetched from a peer. */
  stage(bucket: StagedBucket): void {
    while (this.#writing !== undefined) this.#write() // finish the open transaction first
    this.#store.stage(bucket)
  }

  /**
   * Whether every bucket of a checkpoint fetched from a peer is on the local disk. A bucket can be missing
   * because the fetch skips buckets that the replica already has. A local checkpoint write may then overwrite
   * a skipped bucket before the fetch ends.
   *
   * As a side effect, this method discards local checkpoint changes that are not yet on disk.
   */
  holds({ buckets }: StagedCheckpoint): boolean {
    this.#dropChanges()
    const held = this.#store.held()
    return [...buckets.values()].every((digest) => held.has(digest))
  }

  /**
   * Replaces the stored checkpoints with one that has been completely fetched from peers. Throws on a disk
   * error.
   */
  install(checkpoint: StagedCheckpoint): void {
    this.#dropChanges()
    this.#store.install(checkpoint)
    this.#times?.checkpointPersisted()
  }

  /**
   * Copies the checkpoint database to a separate file for diagnosis, and then empties the database. Returns
   * the path of the copy, or undefined if copying failed.
   */
  putAside(seq: number): string | undefined {
    this.#writeRemainder()
    try {
      const file = this.#store.copy(`diverged-at-${seq}`)
      this.#store.wipe()
      return file
    } catch (cause) {
      if (!isSqliteError(cause) && !isFileSystemError(cause)) throw cause
      this.#recreate()
      return undefined
    }
  }

  /** Copies the checkpoint database to a file whose name adds `ending`. Throws on a disk error. */
  copy(ending: string): void {
    while (this.#writing !== undefined) this.#write() // finish the open transaction first
    this.#onEvent({ event: "put-aside", partition: this.#partition, file: this.#store.copy(ending) })
  }

  #recreate(): void {
    this.#onEvent({ event: "put-aside", partition: this.#partition, file: this.#store.recreate() })
  }

  /** Reads the checkpoints on disk, without protecting them from deletion. */
  get source(): CheckpointTransferSource {
    return this.#store
  }

  /** The checkpoints on disk, oldest first. */
  get headers(): ReadonlyArray<HeaderRow> {
    return this.#store.headers()
  }

  /** Size of the checkpoint files in bytes. */
  get bytes(): number {
    return this.#store.fileBytes()
  }

  /**
   * Generates the replies to a peer's request for part of a checkpoint. Also protects that checkpoint from
   * deletion for `PINNED_MS`.
   */
  *read(peer: string, request: TransferRequest): Generator<TransferReply> {
    if (!this.#mayRead(peer)) return
    try {
      for (const answer of transferRepliesTo(this.#store, request)) {
        if (answer._tag !== "Gone")
          this.#pinned.set(peer, { seq: request.seq, untilMs: performance.now() + PINNED_MS })
        yield answer
      }
    } catch (cause) {
      if (!isSqliteError(cause)) throw cause
      const error = `cannot read the checkpoint that ${peer} requested: ${cause.message}`
      this.#onEvent({ event: "checkpoint-failed", partition: this.#partition, error })
    }
  }

  close(): void {
    this.#closed = true
    this.#dropChanges()
    this.#store.close()
  }

  #scheduleWrite(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    scheduleNextSlice(() => {
      this.#isScheduled = false
      if (!this.#closed && !this.#isErasing && this.#flushing === undefined) this.#write()
    })
  }

  /** Writes pending changes for one time slice. */
  #write(): void {
    const writing = (this.#writing ??= this.#beginWriting())
    if (writing === undefined) return
    const slicer = processActorHeadroom() < Infinity ? urgentSlicer : this.#slicer
    let flush: WalFlush | undefined
    try {
      const isDone = slicer.runSlice(() => {
        const step = writing.parts.next()
        if (step.done === true) flush = step.value
        return step.done === true
      })
      if (!isDone) return this.#scheduleWrite()
    } catch (cause) {
      return this.#fail(writing, cause)
    }
    if (flush === undefined) return this.#finish(writing)
    this.#writing = undefined
    this.#flushing = writing
    flush.done.then(
      () => this.#flushing === writing && this.#finish(writing),
      (cause: unknown) => this.#flushing === writing && this.#fail(writing, cause),
    )
  }

  #finish({ changes, written }: CheckpointWrite): void {
    this.#writing = this.#flushing = undefined
    written?.()
    if (this.#pendingChanges !== undefined) this.#scheduleWrite()
    this.#onPersisted(changes.seq, this.#oldestPinned())
  }

  #fail({ changes }: CheckpointWrite, cause: unknown): void {
    this.#writing = this.#flushing = undefined
    this.#pendingChanges =
      this.#pendingChanges === undefined ? changes : mergeCheckpointDeltas(changes, this.#pendingChanges)
    clearTimeout(this.#retry)
    this.#retry = setTimeout(() => this.#scheduleWrite(), RETRY_MS).unref()
    const error = cause instanceof Error ? cause.message : String(cause)
    this.#onEvent({ event: "checkpoint-failed", partition: this.#partition, error })
  }

  #beginWriting(): CheckpointWrite | undefined {
    const changes = this.#pendingChanges
    if (changes === undefined) return undefined
    this.#pendingChanges = undefined
    // The checkpoint at position 0 only records the initial build, so it is excluded from metrics.
    const written = changes.seq === 0 ? undefined : this.#times?.startCheckpointWrite(changes)
    return { changes, parts: this.#store.writing(changes, this.#oldestNeededSeq()), written }
  }

  /** Writes the pending changes at once, if the disk allows. They may be the checkpoint that has diverged. */
  #writeRemainder(): void {
    const [begun, pending] = [this.#writing?.changes, this.#pendingChanges]
    const changes = pending === undefined ? begun : mergeCheckpointDeltas(begun, pending)
    this.#dropChanges()
    try {
      if (changes !== undefined) this.#store.write(changes)
    } catch (cause) {
      if (!isSqliteError(cause)) throw cause
    }
  }

  /** Discards pending changes and rolls back any write in progress. */
  #dropChanges(): void {
    this.#pendingChanges = undefined
    this.#writing?.parts.return(undefined)
    this.#writing = this.#flushing = undefined
  }

  /**
   * Whether `peer` may fetch a checkpoint now. The peer need not be a member of the group yet. Each fetching
   * peer prevents the deletion of one checkpoint, so the number of such peers is limited to the maximum group
   * size.
   */
  #mayRead(peer: string): boolean {
    if (this.#pinned.size >= ROSTER_REPLICAS_MAX) this.#oldestPinned() // evicts expired pins
    return this.#pinned.has(peer) || this.#pinned.size < ROSTER_REPLICAS_MAX
  }

  /** Returns the oldest position whose checkpoint a peer may still request. */
  #oldestNeededSeq(): number {
    return Math.min(this.#floor, this.#oldestPinned() ?? this.#floor)
  }

  #oldestPinned(): number | undefined {
    let oldest: number | undefined
    for (const [peer, { seq, untilMs }] of this.#pinned) {
      if (untilMs < performance.now()) this.#pinned.delete(peer)
      else oldest = Math.min(oldest ?? seq, seq)
    }
    return oldest
  }
}

/** A checkpoint write in progress. */
interface CheckpointWrite {
  readonly changes: CheckpointChanges
  readonly parts: Generator<void, WalFlush | undefined>
  /**
   * Callback that records the checkpoint write in the metrics. Call it when the write completes. Undefined if
   * this write is not measured.
   */
  readonly written: (() => void) | undefined
}

/** Whether the error comes from SQLite, for example for a corrupt database or a full disk. */
function isSqliteError(cause: unknown): cause is Error & { readonly errcode: number } {
  return cause instanceof Error && "code" in cause && cause.code === "ERR_SQLITE_ERROR"
}

/** Whether the error comes from a file system call. */
function isFileSystemError(cause: unknown): boolean {
  return cause instanceof Error && "syscall" in cause
}

/**
 * SQLite result codes that indicate a damaged file: generic error, corrupt, not a database, unreadable
 * sectors and short read. Excludes full-disk and lock errors, which imply nothing about the contents.
 */
const CORRUPTION_CODES: ReadonlySet<number> = new Set([1, 11, 26, 266, 267, 522, 523, 779, 8458])
