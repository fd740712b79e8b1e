import { type Digest, invariant, Malformed, StoreDamaged } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import {
  RESIDENT_ACTOR_BYTES_MAX,
  type Checkpoint,
  type CheckpointChanges,
} from "../../protocol/checkpoint.ts"
import { mayHaveResets } from "../../crdt/counter-reset.ts"
import { CheckpointedRows } from "../../storage/checkpointed-rows.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import { actorRowIdPrefix } from "../../storage/row.ts"
import { DigestTree } from "./digest-tree.ts"
import { LeaderlessCheckpointHeader, LeaderlessJournalRecord, type RosterState } from "./record.ts"
import { RowCache } from "./row-cache.ts"
import { type ActorRow, Row } from "./row.ts"
import { RowUpdateKind, type RowUpdate } from "./update.ts"

/**
 * Controls how often routine checkpoints are taken. A checkpoint rewrites every changed row in full, so
 * frequent checkpoints would cause write amplification. The store therefore waits until the bytes written
 * since the last checkpoint are at least this factor times the total size of the changed rows in the cache.
 */
const JOURNAL_FACTOR = 2

/** An actor's new row, and the update that produces it from the current row. */
type RowStep = readonly [id: string, row: Row, update: Uint8Array]

/**
 * Stores the rows of a leaderless replica, and makes them durable with a journal and checkpoints. Also tracks
 * which journal records have been synced to disk.
 */
export class ReplicaStore {
  readonly tree = new DigestTree()
  /** Called when an actor is added to the store. */
  onActorAdded: (id: string) => void = () => undefined
  /** True if records are missing between the checkpoint and the journal. */
  readonly hasGap: boolean
  readonly #rows: CheckpointedRows
  readonly #cache: RowCache
  readonly #hasDisk: boolean
  /** Bytes journaled or flushed from the cache since the last checkpoint. */
  #writtenBytes = 0
  readonly #emit: (output: ReplicaOutput) => void
  readonly #syncWaiters: Array<{ readonly position: number; readonly callback: () => void }> = []
  #rosterState: RosterState
  #actors = 0
  #position = 0
  #synced: number
  /** Journal position at startup. This process numbers its journal writes relative to it. */
  readonly #startPosition: number
  /** A finished checkpoint that waits for the journal to be synced up to its position. */
  #readyCheckpoint: CheckpointChanges | undefined

  constructor(options: ReplicaOptions, emit: (output: ReplicaOutput) => void) {
    this.#rows = new CheckpointedRows(options)
    this.#cache = new RowCache(this.#rows, options.actorBytesMax ?? RESIDENT_ACTOR_BYTES_MAX)
    this.#emit = emit
    this.#hasDisk = options.shelf !== undefined
    this.#rosterState = { roster: options.roster, isFilled: false }
    if (options.restore !== undefined) this.#restore(options.restore)
    let hasGap = false
    for (const bytes of options.journal ?? []) {
      const record = decode(LeaderlessJournalRecord, Buffer.from(bytes))
      hasGap ||= record.position > this.#position + 1 // the latest checkpoint was damaged
      if (record.position > this.#position) this.#apply(record, this.#replayed(record), bytes.length)
    }
    this.hasGap = hasGap
    if (hasGap) this.#rosterState = { ...this.#rosterState, isFilled: false }
    this.#startPosition = this.#synced = this.#position
  }

  get position(): number {
    return this.#position
  }

  /** See `CheckpointedRows.isWriterBehind`. */
  get isWriterBehind(): boolean {
    return this.#rows.isWriterBehind
  }

  /** See `CheckpointedRows.waitReason`. */
  get waitReason(): string | undefined {
    return this.#rows.waitReason
  }

  get actors(): number {
    return this.#actors
  }

  /**
   * The group roster and data-transfer flag that this replica most recently wrote to its journal. That
   * journal record may not be synced to disk yet.
   */
  get rosterState(): RosterState {
    return this.#rosterState
  }

  get checkpointed(): number {
    return this.#rows.lastPersisted.position
  }

  /** Number of callbacks waiting for a journal sync. */
  get backlog(): number {
    return this.#syncWaiters.length
  }

  /** Returns an actor's row, or `Row.NONE` if there is none. Throws {@link StoreDamaged}. */
  row(id: string): Row {
    try {
      return this.tree.has(id) ? this.#cache.get(id) : Row.NONE
    } catch (cause) {
      if (cause instanceof Malformed) throw new StoreDamaged(cause.message, { cause })
      throw cause
    }
  }

  rows(ids: ReadonlyArray<string>): ReadonlyArray<ActorRow> {
    return ids.map((id) => [id, this.row(id)])
  }

  /** Returns at least the classes that have actors. */
  types(): Iterable<string> {
    return this.#rows.types()
  }

  /** Iterates over the encoded documents of all actors of one type. */
  *documents(type: string): Iterable<Uint8Array> {
    this.#cache.flush()
    for (const [id, row] of this.#rows.all()) {
      const document = id.startsWith(actorRowIdPrefix(type)) ? new Row(row).document : undefined
      if (document !== undefined) yield document
    }
  }

  actorsWithDeletedSums(): ReadonlyArray<string> {
    this.#cache.flush()
    const ids: Array<string> = []
    for (const [id, row] of this.#rows.all()) if (mayHaveResets(row)) ids.push(id)
    return ids.filter((id) => this.row(id).state.hasDeletedSums)
  }

  /**
   * Drops the rows' recent deltas, and requests a checkpoint. Returns the journal position that the checkpoint
   * must reach, or undefined if the replica has no disk.
   */
  erase(): number | undefined {
    this.#cache.clear()
    if (!this.#hasDisk) return undefined
    this.recordRosterState(this.#rosterState) // gives the checkpoint a new position
    this.requestCheckpoint()
    return this.#position
  }

  /**
   * Merges the updates into the stored rows atomically, and returns the number of rows that changed. If any
   * update builds on earlier changes that this store does not have, applies nothing and returns undefined.
   */
  join(updates: ReadonlyArray<RowUpdate>): number | undefined {
    const steps: Array<RowStep> = []
    for (const [id, update] of updates) {
      const before = this.row(id)
      const row = before.joined(update)
      if (row === undefined) return undefined
      if (row !== before) steps.push([id, row, update])
    }
    this.#write(steps)
    return steps.length
  }

  /** Merges rows that this replica produced as a coordinator. */
  mergeOwnRows(rows: ReadonlyArray<ActorRow>): void {
    const steps: Array<RowStep> = []
    for (const [id, made] of rows) {
      const before = this.row(id)
      if (before.version.covers(made.version)) continue
      const update = made.updateSince(before.version)
      const row = made.version.covers(before.version) ? made : before.joined(update)
      invariant(
        row !== undefined,
        "an update to an actor's stored state must be applied to the same version that the update was computed from",
      )
      steps.push([id, row, update])
    }
    this.#write(steps)
  }

  drop(ids: ReadonlyArray<string>): void {
    const rows = ids.map((id) => [id, undefined] as const)
    this.#append(
      { _tag: "Rows", position: this.#position + 1, rows },
      ids.map((id) => [id, Row.NONE]),
    )
  }

  recordRosterState(rosterState: RosterState): void {
    invariant(
      rosterState.roster.epoch >= this.#rosterState.roster.epoch,
      "the membership version (roster epoch) that a replica stores must never decrease",
    )
    this.#append({ _tag: "Standing", position: this.#position + 1, standing: rosterState }, [])
  }

  /** Calls `callback` once everything journaled so far is on disk. */
  whenSynced(callback: () => void): void {
    if (this.#synced === this.#position) callback()
    else this.#syncWaiters.push({ position: this.#position, callback })
  }

  handleJournaled(write: number): void {
    invariant(
      this.#startPosition + write <= this.#position,
      "the journal position synced to disk must not exceed the last position written",
    )
    this.#synced = this.#startPosition + write
    while ((this.#syncWaiters[0]?.position ?? Infinity) <= this.#synced) this.#syncWaiters.shift()?.callback()
  }

  /**
   * Starts a checkpoint if one is due. When a checkpoint has been built and the journal is synced up to the
   * checkpoint's position, emits a `Persist` output that asks for the checkpoint to be written to disk.
   */
  checkpoint(): void {
    const [position, rosterState] = [this.#position, this.#rosterState]
    const isWorthwhile =
      this.#rows.wantsCheckpoint || this.#writtenBytes >= JOURNAL_FACTOR * this.#cache.dirtyBytes
    if (this.#readyCheckpoint === undefined && isWorthwhile && this.#rows.isDue({ position, log: 0 })) {
      this.#cache.flush()
      this.#writtenBytes = 0
      this.#rows.begin({ position, log: 0 }, (root) =>
        encode(LeaderlessCheckpointHeader, { _tag: "Header", position, standing: rosterState, root }),
      )
    }
    this.#readyCheckpoint ??= this.#rows.complete()
    if (this.#rows.needsContinue()) this.#emit({ _tag: "Continue" })
    if (this.#readyCheckpoint === undefined || this.#readyCheckpoint.seq > this.#synced) return
    this.#emit({ _tag: "Persist", changes: this.#readyCheckpoint })
    this.#readyCheckpoint = undefined
  }

  /** Makes a checkpoint due, unless the last one on disk covers the whole journal. */
  requestCheckpoint(): void {
    if (this.#position > this.checkpointed) this.#rows.wantsCheckpoint = true
  }

  proceed(): void {
    this.#rows.proceed(this.#position)
  }

  tick(): void {
    this.#rows.tick()
  }

  /** Handles a checkpoint reaching the disk: trims the journal up to the previous checkpoint. */
  handlePersisted(position: number): void {
    if (this.#rows.persisted(position))
      this.#emit({ _tag: "Trim", below: this.#rows.lastPersisted.before + 1 })
  }

  #write(steps: ReadonlyArray<RowStep>): void {
    if (steps.length === 0) return
    const position = this.#position + 1
    if (steps.some(([, , update]) => update[0] === RowUpdateKind.Deltas))
      this.#append({ _tag: "Updates", position, updates: steps.map(([id, , update]) => [id, update]) }, steps)
    else this.#append({ _tag: "Rows", position, rows: steps.map(([id, row]) => [id, row.bytes]) }, steps)
  }

  #append(record: LeaderlessJournalRecord, rows: ReadonlyArray<ActorRow | RowStep>): void {
    const bytes = encode(LeaderlessJournalRecord, record)
    this.#apply(record, rows, bytes.length)
    this.#emit({
      _tag: "Journal",
      write: record.position - this.#startPosition,
      from: record.position,
      records: [bytes],
    })
  }

  /**
   * Returns the rows that result from replaying one journal record at startup. If earlier records are
   * missing, a delta may have no matching row to apply to. Such a delta is skipped, and the replica later
   * fetches the row from its peers.
   */
  #replayed(record: LeaderlessJournalRecord): ReadonlyArray<ActorRow> {
    switch (record._tag) {
      case "Standing":
        return []
      case "Rows":
        return record.rows.map(([id, bytes]) => [id, bytes === undefined ? Row.NONE : new Row(bytes)])
      case "Updates":
        return record.updates.map(([id, update]) => [id, this.row(id).joined(update) ?? this.row(id)])
    }
  }

  #apply(record: LeaderlessJournalRecord, rows: ReadonlyArray<ActorRow | RowStep>, size: number): void {
    this.#position = record.position
    if (record._tag === "Standing") return void (this.#rosterState = record.standing)
    for (const [id, row] of rows) {
      this.#cache.set(id, row, record.position)
      this.#index(id, row)
    }
    this.#rows.committed(rows.length, size)
    this.#writtenBytes += size
    if (!this.#cache.isFull) return
    this.#writtenBytes += this.#cache.dirtyBytes
    this.#cache.flush()
  }

  #restore({ header, rows }: Checkpoint): void {
    const { position, standing: rosterState, root } = decode(LeaderlessCheckpointHeader, header)
    this.#rows.restore({ header, rows: this.#indexing(rows) }, root as Digest) // only compared with a digest
    this.#rows.startAt({ position, log: 0 })
    this.#position = position
    this.#rosterState = rosterState
  }

  *#indexing(rows: Checkpoint["rows"]): Checkpoint["rows"] {
    for (const row of rows) {
      this.#index(row[0], new Row(row[1]))
      yield row
    }
  }

  #index(id: string, row: Row): void {
    const more = Number(row !== Row.NONE) - Number(this.tree.has(id))
    this.#actors += more
    this.tree.set(id, row === Row.NONE ? undefined : row.head)
    if (more > 0) this.onActorAdded(id)
  }
}
