import type { ActorToExecute } from "@lockstep/actor"
import {
  type BatchDeduplicationResult,
  type Batch,
  BATCH_OUTCOME_BYTES_MAX,
  type Digest,
  digest,
  invariant,
  Malformed,
  SessionTable,
  StateTree,
  StoreDamaged,
} from "@lockstep/core"
import {
  RESIDENT_ACTOR_BYTES_MAX,
  type Checkpoint,
  type CheckpointChanges,
} from "../../protocol/checkpoint.ts"
import { CheckpointedRows } from "../../storage/checkpointed-rows.ts"
import { mayHaveResets } from "../../crdt/counter-reset.ts"
import { type ListedKeys, scanBuckets } from "../../replica/listed-keys.ts"
import { CrdtDocument, type OverwrittenAssignment } from "../../crdt/document.ts"
import { VersionVector, type WriterId } from "../../crdt/version.ts"
import type { StoredActors } from "../../protocol/inspection.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import {
  actorRowId,
  actorRowIdPrefix,
  isActorRowId,
  sessionRowId,
  parseSessionRowId,
} from "../../storage/row.ts"
import type { BatchActorRef } from "../../replica/prepared-batch.ts"
import { DocumentCache } from "./document-cache.ts"
import { isCausallyReady } from "./causal-buffer.ts"
import { CausalHistory } from "./causal-history.ts"
import { writerIdBelongsToReplica } from "./writer-identity.ts"
import {
  decodeCheckpointMergeEntry,
  encodeCheckpointMergeEntry,
  type CheckpointMergeEntry,
} from "./checkpoint-merge-entry.ts"
import { RecentRecords } from "./recent-records.ts"
import { decodeRecord, type OperationRecord, type EncodedRecord } from "./record.ts"
import { decodeSnapshot, prepareCheckpointHeader, type Snapshot } from "./snapshot.ts"

/** A field assignment that was overwritten by a concurrent one, with the actor that it belongs to. */
export interface OverwrittenField extends OverwrittenAssignment {
  readonly type: string
  readonly key: string
}

/** A journal write that is not yet synced to disk. */
interface PendingWrite {
  readonly write: number
  readonly written: ReadonlyArray<EncodedRecord>
  readonly joined: VersionVector | undefined
}

/**
 * The state of a multi-master replica: actors, command outcomes, and the recent records that peers may still
 * request. Applies each record once, after its causal dependencies.
 */
export class ReplicaStore {
  /** The records applied to the actors. */
  readonly history = new CausalHistory()
  readonly applied = this.history.vector
  /**
   * A version vector of the records that are both applied and synced to this replica's disk. It never exceeds
   * `applied`.
   */
  readonly durable = new VersionVector()
  readonly recent: RecentRecords
  /**
   * Records that were found in the journal at startup but could not be replayed, because their causal
   * dependencies were in a damaged checkpoint. The replica applies these records once peers have resent the
   * dependencies.
   */
  readonly unappliedRecords: Array<EncodedRecord> = []
  readonly #replica: string
  readonly #sessions: SessionTable
  readonly #rows: CheckpointedRows
  readonly #documents: DocumentCache
  #writes: Array<PendingWrite> = []
  #write = 0
  #position = 0
  #synced = 0
  /**
   * The writer id (the replica's key in version vectors) under which this replica created its latest record.
   */
  #writer: WriterId | undefined
  /** The latest timestamp of any applied record or merged checkpoint, in Unix milliseconds. */
  #ms = 0
  /** The timestamps of what was loaded from the disk, in Unix milliseconds. Undefined once they have been taken. */
  #loadedMs: Array<number> | undefined = []
  /** The version vector of the most recently started checkpoint. */
  #startedCheckpoint = new VersionVector()
  #unpersistedCheckpoints = new Map<number, VersionVector>()
  #persistedCheckpoint = new VersionVector()
  /** A finished checkpoint, held back until the journal is synced up to its position. */
  #complete: CheckpointChanges | undefined

  readonly #hasDisk: boolean
  /** The journal position of the latest erasure. The checkpoint that covers it replaces the whole journal. */
  #erasedAt = 0

  constructor(options: ReplicaOptions) {
    this.#hasDisk = options.shelf !== undefined
    this.#replica = options.replica
    this.#sessions = new SessionTable(options.sessionLimits)
    this.#sessions.trackChanges()
    this.#rows = new CheckpointedRows(options)
    this.recent = new RecentRecords(options.checkpointEveryBytes)
    this.#documents = new DocumentCache(
      { read: (id) => this.#row(id), write: (id, row) => this.#rows.change(id, row, this.#position) },
      options.actorBytesMax ?? RESIDENT_ACTOR_BYTES_MAX,
      options.isHeapCrowded,
    )
    const snapshot = options.restore && this.#restore(options.restore)
    for (const bytes of options.journal ?? []) this.#replay(bytes, snapshot)
    // A damaged journal may lack records that the checkpoint includes. Peers must then fetch a checkpoint.
    if (!this.recent.leadsTo(this.applied)) this.recent.startAfter(this.applied)
    this.#synced = this.#position
    this.durable.merge(this.applied)
  }

  /** Number of journal entries, including those not yet synced. */
  get position(): number {
    return this.#position
  }

  /** Number of journal entries that are synced to disk. */
  get synced(): number {
    return this.#synced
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
    return this.#rows.actors
  }

  get sessions(): number {
    return this.#sessions.size
  }

  get writer(): WriterId | undefined {
    return this.#writer
  }

  get ms(): number {
    return this.#ms
  }

  /** Returns the timestamps of what was loaded from the disk, and nothing from then on. */
  takeLoadedMs(): ReadonlyArray<number> {
    const loadedMs = this.#loadedMs ?? []
    this.#loadedMs = undefined
    return loadedMs
  }

  /** Journal position of the last persisted checkpoint, or 0 if there is none. */
  get checkpointed(): number {
    return this.#rows.lastPersisted.position
  }

  /**
   * Applies the records in order, and emits a request to write them to the journal. The causal dependencies
   * of each record must be applied before it. Returns the field assignments that were overwritten by
   * concurrent assignments.
   */
  append(
    records: ReadonlyArray<EncodedRecord>,
    emit: (output: ReplicaOutput) => void,
  ): ReadonlyArray<OverwrittenField> {
    const from = this.#position + 1
    const lost = records.flatMap((written) => this.#apply(written))
    const bytes = records.map((written) => written.bytes)
    emit(this.#journal(from, bytes, { written: records, joined: undefined }))
    return lost
  }

  /**
   * Merges the state from a peer's checkpoint into the local state, and emits a request to write the
   * merged-in state to the journal.
   */
  join(state: Omit<CheckpointMergeEntry, "position">, emit: (output: ReplicaOutput) => void): void {
    const join = { ...state, position: this.#position + 1 }
    this.#join(join)
    emit(
      this.#journal(join.position, [encodeCheckpointMergeEntry(join)], {
        written: [],
        joined: join.seen.vector,
      }),
    )
  }

  /** Marks all journal writes up to `write` as synced, and returns their records. */
  journaled(write: number): ReadonlyArray<EncodedRecord> {
    const open = this.#writes.findIndex((other) => other.write > write)
    const done = this.#writes.splice(0, open < 0 ? this.#writes.length : open)
    for (const { written, joined } of done) {
      for (const one of written) this.#markDurable(one)
      if (joined !== undefined) {
        this.durable.merge(joined)
        this.recent.startAfter(this.durable)
      }
      this.#synced += written.length + (joined === undefined ? 0 : 1)
    }
    invariant(
      this.#synced <= this.#position,
      "the journal position synced to disk must not exceed the last position written",
    )
    invariant(
      this.applied.covers(this.durable),
      "every journal record on disk must already have been applied to the in-memory state",
    )
    return done.flatMap(({ written }) => written)
  }

  /** Looks up a batch in the session table without modifying it. */
  lookUp(batch: Batch): BatchDeduplicationResult {
    return this.#sessions.isOpen(batch.client, batch.session) ? this.#sessions.peek(batch) : FRESH
  }

  /** Whether the session of a record whose timestamp is `ms` or later may have been evicted. */
  mayHaveEvictedSince(ms: number): boolean {
    return this.#sessions.isFilledSince(ms)
  }

  /**
   * Returns the maximum total size of the results of a batch's commands. Once the results reach this size,
   * the remaining commands of the batch are not executed and are reported as postponed.
   */
  outcomeBytesMax(batch: Batch, kind: "command" | "query"): number {
    return kind === "query" ? BATCH_OUTCOME_BYTES_MAX : this.#sessions.outcomeCapacityBytes(batch)
  }

  /**
   * Returns a copy of the actor's current state for an execution. Throws {@link StoreDamaged} if its row is
   * corrupt.
   */
  copyForExecution(name: BatchActorRef): ActorToExecute {
    return this.#documents.copyForExecution(name)
  }

  /**
   * Returns an encoded plan for pruning an actor's CRDT metadata up to `stable`. Throws
   * {@link StoreDamaged} if its row is corrupt.
   */
  planPruning(id: string, stable: VersionVector): Uint8Array {
    return this.#documents.read(id).planPruning(stable)
  }

  #row(id: string): Uint8Array | undefined {
    try {
      return this.#rows.get(id)
    } catch (cause) {
      if (cause instanceof Malformed) throw new StoreDamaged(cause.message, { cause })
      throw cause
    }
  }

  /**
   * Digest of all actors. Equal on replicas that have applied the same records. Sessions are excluded,
   * because each replica evicts sessions and outcomes independently.
   */
  digest(): Digest {
    this.#documents.flush()
    const tree = new StateTree()
    for (const [id, bytes] of this.#rows.all()) tree.set(id, bytes)
    return tree.root()
  }

  /** The encoded documents of one class. */
  *documents(type: string): Iterable<Uint8Array> {
    this.#documents.flush()
    for (const [id, row] of this.#rows.all()) if (id.startsWith(actorRowIdPrefix(type))) yield row
  }

  /** An actor's current document, which the caller must not modify. */
  document(id: string): CrdtDocument {
    return this.#documents.peek(id)
  }

  get stored(): StoredActors {
    const read = (type: string, key: string): CrdtDocument => this.document(actorRowId(type, key))
    const keysOf: StoredActors["keysOf"] = (type) => {
      const keysIn = this.#rows.keysOf(type)
      return (bucket) => [...(keysIn(bucket) ?? [])].filter((key) => read(type, key).hasContent)
    }
    return { read, keysOf, types: () => this.#rows.types() }
  }

  /** Collects the keys for the pages that a batch requests. A deleted actor keeps an empty row. */
  listKeys(listed: ListedKeys): void {
    for (const { type, from } of listed.scans) {
      const keysIn = this.#rows.keysOf(type)
      scanBuckets(from, (bucket) => {
        const keys = [...new Set(keysIn(bucket))]
        listed.set(
          type,
          bucket,
          keys.filter((key) => this.document(actorRowId(type, key)).hasContent),
        )
        return keys
      })
    }
  }

  actorsWithDeletedSums(): Array<string> {
    this.#documents.flush()
    const ids: Array<string> = []
    for (const [id, row] of this.#rows.all()) if (mayHaveResets(row)) ids.push(id)
    return ids.filter((id) => this.document(id).hasDeletedSums)
  }

  /**
   * Drops the retained records and the results up to a timestamp, and requests a checkpoint. Returns the journal
   * position that the checkpoint must reach, or undefined if the replica has no disk.
   */
  erase(resultsUpToMs: number, emit: (output: ReplicaOutput) => void): number | undefined {
    this.#sessions.dropResults(({ seq }) => seq <= resultsUpToMs)
    if (!this.#hasDisk) return undefined // peers can get the records only from memory
    // An empty merge gives the checkpoint a new position, and discards the retained records once it is synced.
    this.join({ seen: new CausalHistory(), ms: 0, rows: [] }, emit)
    this.requestCheckpoint()
    return (this.#erasedAt = this.#position)
  }

  /**
   * Returns one digest for each bucket. A bucket is a group of rows, and replicas compare bucket digests to
   * find the rows that differ.
   */
  buckets(): ReadonlyArray<Digest> {
    this.#flush()
    return this.#rows.tree().bucketDigests()
  }

  /**
   * Returns a checkpoint that is ready to persist, if there is one. Starts a new checkpoint if one is due.
   */
  checkpoint(clockMs: number): CheckpointChanges | undefined {
    // The batch count alone does not trigger a checkpoint of a large actor. The byte and command limits still
    // do.
    const position = this.#documents.isWorthCheckpoint ? this.#position : 0
    if (this.#complete === undefined && this.#rows.isDue({ position, log: 0 })) this.#startCheckpoint(clockMs)
    this.#complete ??= this.#rows.complete()
    if (this.#complete === undefined || this.#complete.seq > this.#synced) return undefined
    const complete = this.#complete
    this.#complete = undefined
    return complete
  }

  /** Makes a checkpoint due, unless the last one on disk covers the whole journal. */
  requestCheckpoint(): void {
    if (this.#position > this.checkpointed) this.#rows.wantsCheckpoint = true
  }

  needsContinue(): boolean {
    return this.#rows.needsContinue()
  }

  continueCheckpoint(): void {
    this.#rows.proceed(this.#position)
  }

  tick(): void {
    this.#rows.tick()
  }

  /**
   * Whether this replica's persisted checkpoint would help a peer. True if the checkpoint includes records
   * that are missing from `seen`, the peer's version vector.
   *
   * As a side effect, schedules a new checkpoint if this replica has merged in another replica's checkpoint
   * since starting its own last checkpoint. The merged state has no individual records, so peers can obtain
   * that state only from a checkpoint.
   */
  canOfferCheckpoint(seen: VersionVector): boolean {
    if (!this.recent.hasAllAfter(this.#startedCheckpoint)) this.#rows.wantsCheckpoint = true
    return !seen.covers(this.#persistedCheckpoint)
  }

  /**
   * Called when the checkpoint at `position` has been persisted. Returns an instruction for the I/O layer to
   * delete the journal entries that the previous checkpoint covers.
   */
  persisted(position: number): ReadonlyArray<ReplicaOutput> {
    if (!this.#rows.persisted(position)) return []
    this.#persistedCheckpoint = this.#unpersistedCheckpoints.get(position) ?? this.#persistedCheckpoint
    for (const taken of this.#unpersistedCheckpoints.keys())
      if (taken <= position) this.#unpersistedCheckpoints.delete(taken)
    return [{ _tag: "Trim", below: this.#rows.lastPersisted.before + 1 }]
  }

  /** Discards recent records that all peers have, or that exceed the retention limit. */
  trim(stable: VersionVector): void {
    invariant(
      this.durable.covers(stable),
      "a journal record must be on this replica's disk before the record is treated as stored by all replicas",
    )
    this.recent.trim(this.#persistedCheckpoint, stable)
  }

  #restore(checkpoint: Checkpoint): Snapshot {
    const snapshot = decodeSnapshot(checkpoint.header)
    const { position, seen, before, writer, ms, root } = snapshot
    this.#sessions.restore(this.#rows.restore(checkpoint, root))
    this.#rows.startAt({ position, log: 0 })
    this.history.merge(seen)
    this.recent.startAfter(before)
    this.#persistedCheckpoint = this.#startedCheckpoint = seen.vector
    this.#position = position
    this.#writer = writer
    this.#noteTime(ms)
    return snapshot
  }

  /** Replays one journal entry at startup. The restored checkpoint may already include it. */
  #replay(bytes: Uint8Array, snapshot: Snapshot | undefined): void {
    const join = decodeCheckpointMergeEntry(bytes)
    if (join !== undefined) {
      if (join.position <= (snapshot?.position ?? 0)) return this.recent.startAfter(this.applied)
      if (join.position !== this.#position + 1) return // the entry was based on rows that were not restored
      this.#join(join)
      return this.recent.startAfter(this.applied) // peers may be missing the merged state too
    }
    const copy = Buffer.from(bytes) // the record would retain the journal's whole segment
    const written = { record: decodeRecord(copy), bytes: copy }
    if (!this.applied.has(written.record.dot)) {
      if (!isCausallyReady(written, this.applied)) return void this.unappliedRecords.push(written)
      this.#apply(written)
    }
    this.recent.add(written)
  }

  #apply({ record, bytes }: EncodedRecord): ReadonlyArray<OverwrittenField> {
    invariant(this.applied.covers(record.after), "a record must be applied after its causal dependencies")
    this.#position++
    const lost: Array<OverwrittenField> = []
    for (const [i, { type, key, id, bytes: operations }] of record.rows.entries())
      this.#documents.change(id, operations.length, (document) => {
        for (const one of document.apply(operations, record)) lost.push({ type, key, ...one })
        const plan = record.folds[i]
        if (plan !== undefined) document.applyPruning(record.stable, plan)
      })
    this.history.advance(record.dot, record.run)
    this.#noteTime(record.stamp.ms)
    if (writerIdBelongsToReplica(record.dot.writer, this.#replica)) this.#writer = record.dot.writer
    if (record.count > 0) this.#recordOutcomes(record)
    this.#rows.committed(record.count, bytes.length)
    return lost
  }

  #noteTime(ms: number): void {
    this.#ms = Math.max(this.#ms, ms)
    this.#loadedMs?.push(ms)
  }

  #join({ seen, ms, rows }: CheckpointMergeEntry): void {
    this.#position++
    for (const [id, bytes] of rows) {
      if (isActorRowId(id))
        this.#documents.change(id, bytes.length, (ours) =>
          ours.merge(CrdtDocument.decode(bytes), this.applied, seen.vector),
        )
      else this.#sessions.join(parseSessionRowId(id), bytes)
      this.#rows.committed(1, bytes.length)
    }
    this.#sessions.sortByUse()
    this.history.merge(seen)
    this.#noteTime(ms)
  }

  /**
   * Stores a record's command results in the session table, so that a resent batch gets the same results. The
   * table orders sessions by the latest timestamp so far, which never decreases, even if a peer's record is late.
   */
  #recordOutcomes({ client, session, number, count, settledBelow, outcomes, stamp }: OperationRecord): void {
    if (!this.#sessions.isOpen(client, session)) this.#sessions.open(session, client)
    const batch = { client, session, number, settledBelow, commands: { length: count } }
    if (this.#sessions.admit(batch, this.#ms)._tag !== "Fresh") return
    this.#sessions.record({ seq: stamp.ms, chain: NO_CHAIN, session, number, count, outcomes })
  }

  #markDurable(written: EncodedRecord): void {
    this.durable.advance(written.record.dot)
    this.recent.add(written)
  }

  #journal(
    from: number,
    records: ReadonlyArray<Uint8Array>,
    what: Omit<PendingWrite, "write">,
  ): ReplicaOutput & { readonly _tag: "Journal" } {
    this.#writes.push({ write: ++this.#write, ...what })
    return { _tag: "Journal", write: this.#write, from, records }
  }

  /** Starts a checkpoint of everything applied so far. */
  #startCheckpoint(ms: number): void {
    this.#flush()
    const [position, seen] = [this.#position, this.applied.copy()]
    const before = this.checkpointed < this.#erasedAt ? seen : this.#startedCheckpoint
    const seal = prepareCheckpointHeader({ position, seen: this.history, before, writer: this.#writer, ms })
    this.#startedCheckpoint = seen
    this.#unpersistedCheckpoints.set(position, seen)
    this.#rows.begin({ position, log: 0 }, seal)
  }

  /** Writes pending changes of actors and sessions to their rows. */
  #flush(): void {
    this.#documents.flush()
    for (const [session, bytes] of this.#sessions.takeChanges())
      this.#rows.change(sessionRowId(session), bytes, this.#position)
  }
}

const FRESH: BatchDeduplicationResult = { _tag: "Fresh" }
/**
 * Dummy value for the hash-chain field that the session table requires in each stored result. The
 * multi-master mode has no hash chain, because its replicas do not vote on results.
 */
const NO_CHAIN = digest("") // a stored result only needs a digest of the right length
