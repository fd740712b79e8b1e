import { join } from "node:path"
import {
  type Digest,
  type Partition,
  ROSTER_REPLICAS_MAX,
  unlessMalformed,
  StoreDamaged,
} from "@lockstep/core"
import {
  NEWEST_CHECKPOINT,
  type RepairableCheckpoints,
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
import { reclaimSpace } from "./space-reclaimer.ts"
import { isSqliteError } from "./sqlite.ts"
import { CheckpointStore } from "./store.ts"
import type { HeaderRow } from "./stored-checkpoints.ts"
import { deleteDamagedCopiesOf, roomFor } from "./volume.ts"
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
/** The store looks for unused space this long after it has changed. */
const RECLAIM_AFTER_MS = 1000
/** A download that has staged nothing for this long counts as abandoned, once the replica has written a checkpoint. */
const STAGED_MS_MAX = 60_000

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
  /** Called if a write fails because the file is damaged. */
  onRuined: (detail: string) => void = () => undefined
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
  /** The remaining steps of returning unused space. They yield to any other use of the store. */
  #reclaiming: ReturnType<typeof reclaimSpace> | undefined
  #rewriting: Promise<void> | undefined
  #reclaimTimer: NodeJS.Timeout | undefined
  /** The size of the last checkpoint, if it was written since the store last looked for unused space. */
  #lastWriteBytes = 0
  #stagedAtMs = performance.now()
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
    return { shelf: this.#store, staged: { [Symbol.iterator]: () => this.#held().values() } }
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
      this.#reclaimSoon()
      return make(checkpoint)
    } catch (cause) {
      const damage = this.#store.asDamage(cause)
      if (damage === undefined) {
        if (!isSqliteError(cause)) throw cause
        throw new Error(
          `Cannot read this replica's checkpoint ${this.#store.file} (${cause.message}). Nothing was changed. Check whether the disk that holds dataDir is full or another process has the file open, then restart the replica.`,
          { cause },
        )
      }
      this.#replaceDamaged(damage)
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
    if (below !== this.#floor) this.#reclaimSoon()
    this.#floor = below
  }

  /**
   * Erases the checkpoints before position `seq` from the disk, even if a peer is downloading them. New
   * checkpoints wait in memory meanwhile.
   */
  async eraseBefore(seq: number): Promise<void> {
    await this.#rewriting
    await this.#withoutWrites(() => this.#store.eraseBefore(seq))
  }

  async #withoutWrites(work: () => Promise<void>): Promise<void> {
    this.#endTransaction()
    this.#isErasing = true
    try {
      await work()
    } finally {
      this.#isErasing = false
      if (this.#pendingChanges !== undefined) this.#scheduleWrite()
    }
  }

  /**
   * Stores one bucket of a checkpoint that is being fetched from a peer. On a full volume, first deletes the damaged
   * databases that were put aside, and then the replica's own checkpoints if the fetched one `supersedes` them. Returns
   * `"emptied"` if the own checkpoints are gone. Throws on a disk error.
   */
  stage(bucket: StagedBucket, { supersedes = false } = {}): "staged" | "emptied" {
    this.#endTransaction()
    this.#stagedAtMs = performance.now()
    try {
      const result = this.#makeRoom(bucket, { supersedes })
      this.#store.stage(bucket)
      return result
    } catch (cause) {
      this.#handleDownloadFailure(cause)
      return "emptied"
    }
  }

  #makeRoom({ rows }: StagedBucket, { supersedes }: { readonly supersedes: boolean }): "staged" | "emptied" {
    const store = this.#store
    // The rows pass through the WAL.
    const neededBytes = 2 * rows.values().reduce((sum, { length }) => sum + length, 0)
    const { usedBytes, freeBytes } = store.usage
    const spareBytes = (): number => roomFor(store.file) + freeBytes - neededBytes
    // The recovered replica needs room to work, so a damaged copy goes well before the volume is full.
    if (spareBytes() > usedBytes / 2) return "staged"
    for (const file of deleteDamagedCopiesOf(store.file)) this.#reportDeletion(file)
    if (spareBytes() > 0 || !supersedes || (store.newestSeq() ?? 0) === 0) return "staged"
    this.#dropChanges()
    store.dropCheckpoints()
    this.#reportDeletion(`the outdated checkpoint in ${store.file}`)
    return "emptied"
  }

  #reportDeletion(what: string): void {
    const error = `the volume has no room for a peer's checkpoint beside ${what}, so the replica has deleted that`
    this.#onEvent({ event: "checkpoint-failed", partition: this.#partition, error })
  }

  /** Replaces a damaged store with an empty one. Throws for any other cause. */
  #handleDownloadFailure(cause: unknown): void {
    const damage = this.#store.asDamage(cause)
    if (damage !== undefined) return this.#replaceDamaged(damage)
    if (!isSqliteError(cause)) throw cause
    throw new Error(
      `Cannot store a peer's checkpoint in ${this.#store.file} (${cause.message}). Enlarge the volume, or move the files named *.diverged-at-* and *.of-* off it, and restart the replica. The download then continues.`,
      { cause },
    )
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
    const held = this.#held()
    return [...buckets.values()].every((digest) => held.has(digest))
  }

  /** A damaged store holds nothing that a download could rely on. */
  #held(): ReadonlySet<Digest> {
    return unlessMalformed(() => this.#store.held()) ?? new Set()
  }

  /**
   * Replaces the stored checkpoints with one that has been completely fetched from peers. Throws on a disk
   * error. A store that turns out to be damaged is left empty.
   */
  install(checkpoint: StagedCheckpoint): void {
    this.#dropChanges()
    try {
      this.#store.install(checkpoint)
    } catch (cause) {
      return this.#handleDownloadFailure(cause)
    }
    this.#reclaimSoon()
    this.#times?.checkpointPersisted()
  }

  /**
   * Renames the checkpoint database for diagnosis, and starts an empty one. A copy would need the space twice. Returns
   * the new path, or undefined if the database is damaged.
   */
  putAside(seq: number, state: "diverged" | "damaged" = "diverged"): string | undefined {
    if (state === "diverged")
      try {
        this.#writeRemainder()
        return this.#store.moveAside(`diverged-at-${seq}`)
      } catch (cause) {
        if (!isSqliteError(cause)) throw cause
      }
    this.#recreate()
    return undefined
  }

  /** Copies the checkpoint database to a file whose name adds `ending`. Throws on a disk error. */
  copy(ending: string): void {
    this.#endTransaction()
    this.#onEvent({ event: "put-aside", partition: this.#partition, file: this.#store.copy(ending) })
  }

  #replaceDamaged({ message }: Error): void {
    const error = `${message}. The replica puts the file aside, and recovers without it`
    this.#onEvent({ event: "checkpoint-damaged", partition: this.#partition, error })
    this.#recreate()
  }

  #recreate(): void {
    this.#dropChanges()
    this.#onEvent({ event: "put-aside", partition: this.#partition, file: this.#store.recreate() })
  }

  /** Reads the checkpoints on disk, without protecting them from deletion. */
  get source(): CheckpointTransferSource {
    return this.#store
  }

  /** The checkpoints on disk, for the scrubber. */
  get repairable(): RepairableCheckpoints {
    const store = this.#store
    return {
      newestSeq: () => {
        const seq = store.newestSeq()
        return seq !== undefined && (this.#writing?.changes.seq ?? Infinity) > seq ? seq : undefined
      },
      manifest: (seq) => store.manifest(seq),
      digest: (seq, index) => store.digest(seq, index),
      bucket: (seq, index) => {
        if (index === 0) store.dropCache()
        return store.bucket(seq, index)
      },
      repair: (seq, index, bucket) => this.#repair(seq, index, bucket),
    }
  }

  #repair(seq: number, index: number, bucket: StagedBucket): boolean {
    if (this.#isErasing) return false
    const before = this.#store.digest(seq, index)
    this.#endTransaction()
    // That transaction may have pruned or rewritten the checkpoint.
    if (this.#store.manifest(seq) === undefined || this.#store.digest(seq, index) !== before) return false
    try {
      this.#store.repair(seq, index, bucket)
      return true
    } catch (cause) {
      this.#reportFailure(cause)
      return false
    }
  }

  get file(): string {
    return this.#store.file
  }

  /** The checkpoints on disk, oldest first. Empty if they are unreadable, which the scrubber is then told. */
  get headers(): ReadonlyArray<HeaderRow> {
    try {
      return this.#store.headers()
    } catch (cause) {
      this.#reportFailure(cause)
      return []
    }
  }

  /** Size of the checkpoint files in bytes. */
  get bytes(): number {
    return this.#store.fileBytes()
  }

  /**
   * Generates the replies to a peer's request for part of a checkpoint. Also protects that checkpoint from
   * deletion for `PINNED_MS`.
   */
  *read(
    peer: string,
    request: TransferRequest,
    serve = (): Iterable<TransferReply> => transferRepliesTo(this.#store, request),
  ): Generator<TransferReply> {
    if (!this.#mayRead(peer)) return
    try {
      for (const answer of serve()) {
        if (answer._tag !== "Gone" && request.seq !== NEWEST_CHECKPOINT)
          this.#pinned.set(peer, { seq: request.seq, untilMs: performance.now() + PINNED_MS })
        yield answer
      }
    } catch (cause) {
      if (!isSqliteError(cause) && !(cause instanceof StoreDamaged)) throw cause
      const error = `cannot read the checkpoint that ${peer} requested: ${cause.message}`
      this.#onEvent({ event: "checkpoint-failed", partition: this.#partition, error })
    }
  }

  close(): void {
    this.#closed = true
    clearTimeout(this.#reclaimTimer)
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
    if (writing === undefined) return this.#reclaim()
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
    this.#lastWriteBytes = changes.rows.values().reduce((sum, row) => sum + (row?.length ?? 0), 1)
    this.#reclaimSoon()
    if (this.#pendingChanges !== undefined) this.#scheduleWrite()
    this.#onPersisted(changes.seq, this.#oldestPinned())
  }

  #fail({ changes }: CheckpointWrite, cause: unknown): void {
    this.#writing = this.#flushing = undefined
    this.#pendingChanges =
      this.#pendingChanges === undefined ? changes : mergeCheckpointDeltas(changes, this.#pendingChanges)
    clearTimeout(this.#retry)
    this.#retry = setTimeout(() => this.#scheduleWrite(), RETRY_MS).unref()
    this.#reportFailure(cause)
  }

  #reportFailure(cause: unknown): void {
    const damage = this.#store.asDamage(cause)
    if (damage !== undefined) return this.onRuined(damage.message)
    const error = cause instanceof Error ? cause.message : String(cause)
    this.#onEvent({ event: "checkpoint-failed", partition: this.#partition, error })
  }

  #reclaimSoon(): void {
    this.#reclaimTimer ??= setTimeout(() => {
      this.#reclaimTimer = undefined
      this.#scheduleWrite()
      // Try again after a running pass, because that pass does not know of the change that has set this timer.
      if (this.#reclaiming !== undefined) return this.#reclaimSoon()
      const lastWriteBytes = this.#lastWriteBytes
      this.#lastWriteBytes = 0
      this.#reclaiming = this.#reclaimingSteps(lastWriteBytes)
      // By then the store may be idle, or a peer may have stopped reading an old checkpoint.
      if (lastWriteBytes > 0 || this.#oldestNeededSeq() < this.#floor) this.#reclaimSoon()
    }, RECLAIM_AFTER_MS).unref()
  }

  *#reclaimingSteps(lastWriteBytes: number): ReturnType<typeof reclaimSpace> {
    if (lastWriteBytes > 0 && performance.now() - this.#stagedAtMs > STAGED_MS_MAX) this.#store.dropStaged()
    return yield* reclaimSpace(this.#store, { floor: this.#oldestNeededSeq(), lastWriteBytes })
  }

  /** Returns unused space for one time slice. */
  #reclaim(): void {
    const steps = this.#reclaiming
    if (steps === undefined) return
    let step: ReturnType<typeof steps.next> | undefined
    try {
      if (!this.#slicer.runSlice(() => (step = steps.next()).done === true)) return this.#scheduleWrite()
    } catch (cause) {
      this.#reportFailure(cause)
    }
    this.#reclaiming = undefined
    if (step?.value === "rewrite")
      this.#rewriting = this.#withoutWrites(() => this.#store.rewrite()).catch((cause: unknown) => {
        if (!this.#closed) this.#reportFailure(cause)
      })
  }

  #stopReclaiming(): void {
    if (this.#reclaiming === undefined) return
    this.#reclaiming.return(undefined)
    this.#reclaiming = undefined
    if (!this.#closed) this.#reclaimSoon()
  }

  /** Ends the open transaction, if any, so that another can begin. */
  #endTransaction(): void {
    while (this.#writing !== undefined) this.#write()
    this.#stopReclaiming()
  }

  #beginWriting(): CheckpointWrite | undefined {
    const changes = this.#pendingChanges
    if (changes === undefined) return undefined
    this.#pendingChanges = undefined
    this.#stopReclaiming()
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
      if (!isSqliteError(cause) && this.#store.asDamage(cause) === undefined) throw cause
    }
  }

  /** Discards pending changes and rolls back any write in progress. */
  #dropChanges(): void {
    this.#pendingChanges = undefined
    this.#writing?.parts.return(undefined)
    this.#stopReclaiming()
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
