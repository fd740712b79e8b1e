import type { ExecutedActor } from "@lockstep/actor"
import {
  type Admission,
  type Batch,
  BATCH_OUTCOME_BYTES,
  type Digest,
  digest,
  invariant,
  Malformed,
  SessionTable,
  StateTree,
} from "@lockstep/core"
import { ACTOR_BYTES_MAX, type Checkpoint, type CheckpointChanges } from "../../protocol/checkpoint.ts"
import { KeptRows } from "../../storage/kept-rows.ts"
import { Document, type Lost } from "../../crdt/document.ts"
import { VersionVector, type Writer } from "../../crdt/version.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import { actorIdsOf, isActorId, sessionId, sessionOf } from "../../storage/row.ts"
import type { ActorName } from "../../replica/work.ts"
import { StoreDamaged } from "../../storage/store-damaged.ts"
import { Documents } from "./documents.ts"
import { isNext } from "./early.ts"
import { History } from "./history.ts"
import { isOf } from "./identity.ts"
import { decodeJoin, encodeJoin, type Join } from "./join.ts"
import { Recent } from "./recent.ts"
import { decodeRecord, type OperationRecord, type Written } from "./record.ts"
import { decodeSnapshot, sealing, type Snapshot } from "./snapshot.ts"

/** A field assignment that was overwritten by a concurrent one, with the actor that it belongs to. */
export interface Overwritten extends Lost {
  readonly type: string
  readonly key: string
}

/** A journal write that is not yet synced to disk. */
interface Write {
  readonly write: number
  readonly written: ReadonlyArray<Written>
  readonly joined: VersionVector | undefined
}

/**
 * The state of a multi-master replica: actors, command outcomes, and the recent records that peers may still
 * request. Applies each record once, after its causal dependencies.
 */
export class Ledger {
  /** The records applied to the actors. */
  readonly history = new History()
  readonly applied = this.history.vector
  /** The applied records that are also on this replica's disk: durable ≤ applied. */
  readonly durable = new VersionVector()
  readonly recent: Recent
  /**
   * Journal records that could not be replayed because the checkpoint before them is damaged. They are
   * applied once peers have sent their dependencies.
   */
  readonly early: Array<Written> = []
  readonly #replica: string
  readonly #sessions: SessionTable
  readonly #rows: KeptRows
  readonly #documents: Documents
  #writes: Array<Write> = []
  #write = 0
  #position = 0
  #synced = 0
  /** The writer name of this replica's latest record. */
  #writer: Writer | undefined
  /** The latest timestamp of any applied record or merged checkpoint, in Unix milliseconds. */
  #ms = 0
  /**
   * Version vectors of checkpoints: the last one started, those not yet persisted (by position), and the last
   * one persisted.
   */
  #taken = new VersionVector()
  #takenBy = new Map<number, VersionVector>()
  #kept = new VersionVector()
  /** A finished checkpoint, held back until the journal is synced up to its position. */
  #complete: CheckpointChanges | undefined

  constructor(options: ReplicaOptions) {
    this.#replica = options.replica
    this.#sessions = new SessionTable(options.sessionLimits)
    this.#sessions.noteChanges()
    this.#rows = new KeptRows(options)
    this.recent = new Recent(options.checkpointEveryBytes)
    this.#documents = new Documents(
      { read: (id) => this.#row(id), write: (id, row) => this.#rows.change(id, row, this.#position) },
      options.actorBytesMax ?? ACTOR_BYTES_MAX,
    )
    const snapshot = options.restore && this.#restore(options.restore)
    for (const bytes of options.journal ?? []) this.#replay(bytes, snapshot)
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

  get actors(): number {
    return this.#rows.actors
  }

  get sessions(): number {
    return this.#sessions.size
  }

  get writer(): Writer | undefined {
    return this.#writer
  }

  get ms(): number {
    return this.#ms
  }

  /** Journal position of the last persisted checkpoint, or 0 if there is none. */
  get checkpointed(): number {
    return this.#rows.shelved.position
  }

  /**
   * Applies the records in order and emits their journal write. Each must be causally ready. Returns the
   * assignments that concurrent ones overwrote.
   */
  append(records: ReadonlyArray<Written>, say: (output: ReplicaOutput) => void): ReadonlyArray<Overwritten> {
    const from = this.#position + 1
    const lost = records.flatMap((written) => this.#apply(written))
    const bytes = records.map((written) => written.bytes)
    say(this.#journal(from, bytes, { written: records, joined: undefined }))
    return lost
  }

  /** Merges the state from a peer's checkpoint and emits its journal write. */
  join(state: Omit<Join, "position">, say: (output: ReplicaOutput) => void): void {
    const join = { ...state, position: this.#position + 1 }
    this.#join(join)
    say(this.#journal(join.position, [encodeJoin(join)], { written: [], joined: join.seen.vector }))
  }

  /** Marks all journal writes up to `write` as synced, and returns their records. */
  journaled(write: number): ReadonlyArray<Written> {
    const open = this.#writes.findIndex((other) => other.write > write)
    const done = this.#writes.splice(0, open < 0 ? this.#writes.length : open)
    for (const { written, joined } of done) {
      for (const one of written) this.#keep(one)
      if (joined !== undefined) {
        this.durable.merge(joined)
        this.recent.startAfter(this.durable)
      }
      this.#synced += written.length + (joined === undefined ? 0 : 1)
    }
    invariant(this.#synced <= this.#position, "the synced position must not exceed the journal position")
    invariant(this.applied.covers(this.durable), "every durable record must be applied")
    return done.flatMap(({ written }) => written)
  }

  /** Looks up a batch in the session table without modifying it. */
  look(batch: Batch): Admission {
    return this.#sessions.isOpen(batch.client, batch.session) ? this.#sessions.look(batch) : FRESH
  }

  /** Byte budget for the outcomes of a batch. Once it is used up, the remaining commands are postponed. */
  room(batch: Batch, kind: "command" | "query"): number {
    return kind === "query" ? BATCH_OUTCOME_BYTES : this.#sessions.room(batch)
  }

  /**
   * Returns a copy of the actor's current state for an execution. Throws {@link StoreDamaged} if its row is
   * corrupt.
   */
  lend(name: ActorName): ExecutedActor {
    return this.#documents.lend(name)
  }

  /**
   * Returns an encoded plan for compacting an actor's CRDT metadata up to `stable`. Throws
   * {@link StoreDamaged} if its row is corrupt.
   */
  planFolds(id: string, stable: VersionVector): Uint8Array {
    return this.#documents.read(id).planFolds(stable)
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
    for (const [id, row] of this.#rows.all()) if (id.startsWith(actorIdsOf(type))) yield row
  }

  /** The digest of each bucket of rows. */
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
    if (this.#complete === undefined && this.#rows.isDue({ position, log: 0 })) this.#begin(clockMs)
    this.#complete ??= this.#rows.complete()
    if (this.#complete === undefined || this.#complete.seq > this.#synced) return undefined
    const complete = this.#complete
    this.#complete = undefined
    return complete
  }

  asks(): boolean {
    return this.#rows.asks()
  }

  proceed(): void {
    this.#rows.proceed(this.#position)
  }

  tick(): void {
    this.#rows.tick()
  }

  /**
   * Whether the persisted checkpoint includes records that a peer at `seen` is missing. Also schedules a new
   * checkpoint if state was merged since the last one, because no record carries that state.
   */
  offers(seen: VersionVector): boolean {
    if (!this.recent.reaches(this.#taken)) this.#rows.wantsCheckpoint = true
    return !seen.covers(this.#kept)
  }

  /**
   * Handles a persisted checkpoint. Returns the output that trims the journal up to the previous checkpoint.
   */
  persisted(position: number): ReadonlyArray<ReplicaOutput> {
    if (!this.#rows.persisted(position)) return []
    this.#kept = this.#takenBy.get(position) ?? this.#kept
    for (const taken of this.#takenBy.keys()) if (taken <= position) this.#takenBy.delete(taken)
    return [{ _tag: "Trim", below: this.#rows.shelved.before + 1 }]
  }

  /** Discards recent records that all peers have, or that exceed the retention limit. */
  trim(stable: VersionVector): void {
    invariant(this.durable.covers(stable), "every stable record must be on this replica's disk")
    this.recent.trim(this.#kept, stable)
  }

  #restore(checkpoint: Checkpoint): Snapshot {
    const snapshot = decodeSnapshot(checkpoint.header)
    const { position, seen, before, writer, ms, root } = snapshot
    this.#sessions.restore(this.#rows.restore(checkpoint, root))
    this.#rows.startAt({ position, log: 0 })
    this.history.merge(seen)
    this.recent.startAfter(before)
    this.#kept = this.#taken = seen.vector
    this.#position = position
    this.#writer = writer
    this.#ms = ms
    return snapshot
  }

  /** Replays one journal entry at startup. The restored checkpoint may already include it. */
  #replay(bytes: Uint8Array, snapshot: Snapshot | undefined): void {
    const join = decodeJoin(bytes)
    if (join !== undefined) {
      if (join.position <= (snapshot?.position ?? 0)) return this.recent.startAfter(this.applied)
      if (join.position !== this.#position + 1) return // the entry was based on rows that were not restored
      this.#join(join)
      return this.recent.startAfter(this.applied) // peers may be missing the merged state too
    }
    const written = { record: decodeRecord(bytes), bytes: Buffer.from(bytes) }
    if (!this.applied.has(written.record.dot)) {
      if (!isNext(written, this.applied)) return void this.early.push(written)
      this.#apply(written)
    }
    this.recent.add(written)
  }

  #apply({ record, bytes }: Written): ReadonlyArray<Overwritten> {
    invariant(this.applied.covers(record.after), "a record must be applied after its causal dependencies")
    this.#position++
    const lost: Array<Overwritten> = []
    for (const [i, { type, key, id, bytes: operations }] of record.rows.entries())
      this.#documents.change(id, operations.length, (document) => {
        for (const one of document.apply(operations, record)) lost.push({ type, key, ...one })
        const plan = record.folds[i]
        if (plan !== undefined) document.applyFolds(record.stable, plan)
      })
    this.history.advance(record.dot, record.run)
    this.#ms = Math.max(this.#ms, record.stamp.ms)
    if (isOf(record.dot.writer, this.#replica)) this.#writer = record.dot.writer
    this.#remember(record)
    this.#rows.committed(record.count, bytes.length)
    return lost
  }

  #join({ seen, ms, rows }: Join): void {
    this.#position++
    for (const [id, bytes] of rows) {
      if (isActorId(id))
        this.#documents.change(id, bytes.length, (ours) =>
          ours.merge(Document.decode(bytes), this.applied, seen.vector),
        )
      else this.#sessions.join(sessionOf(id), bytes)
      this.#rows.committed(1, bytes.length)
    }
    this.history.merge(seen)
    this.#ms = Math.max(this.#ms, ms)
  }

  /**
   * Stores a record's outcomes in the session table, so that a resent batch gets the same result. Sessions
   * are ordered by record timestamps, which are equal on all replicas.
   */
  #remember({ client, session, number, count, settledBelow, outcomes, stamp }: OperationRecord): void {
    if (!this.#sessions.isOpen(client, session)) this.#sessions.open(session, client)
    const batch = { client, session, number, settledBelow, commands: { length: count } }
    if (this.#sessions.admit(batch, stamp.ms)._tag !== "Fresh") return
    this.#sessions.record({ seq: stamp.ms, chain: NO_CHAIN, session, number, count, outcomes })
  }

  #keep(written: Written): void {
    this.durable.advance(written.record.dot)
    this.recent.add(written)
  }

  #journal(
    from: number,
    records: ReadonlyArray<Uint8Array>,
    what: Omit<Write, "write">,
  ): ReplicaOutput & { readonly _tag: "Journal" } {
    this.#writes.push({ write: ++this.#write, ...what })
    return { _tag: "Journal", write: this.#write, from, records }
  }

  /** Starts a checkpoint of everything applied so far. */
  #begin(ms: number): void {
    this.#flush()
    const [position, seen, before] = [this.#position, this.applied.copy(), this.#taken]
    const seal = sealing({ position, seen: this.history, before, writer: this.#writer, ms })
    this.#taken = seen
    this.#takenBy.set(position, seen)
    this.#rows.begin({ position, log: 0 }, seal)
  }

  /** Writes pending changes of actors and sessions to their rows. */
  #flush(): void {
    this.#documents.flush()
    for (const [session, bytes] of this.#sessions.takeChanges())
      this.#rows.change(sessionId(session), bytes, this.#position)
  }
}

const FRESH: Admission = { _tag: "Fresh" }
/** Placeholder for the session table. Records are not voted on, so they have no hash chain. */
const NO_CHAIN = digest("") // a stored result only needs a digest of the right length
