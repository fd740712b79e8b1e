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

/** An assignment that lost against one that had not seen it. */
export interface Overwritten extends Lost {
  readonly type: string
  readonly key: string
}

/** A write of the journal that is not on the disk. */
interface Write {
  readonly write: number
  readonly written: ReadonlyArray<Written>
  readonly joined: VersionVector | undefined
}

/**
 * What a replica holds: the actors, what commands came to, and the records that peers may yet ask for. Each record is applied once, behind all that its commands have
 * seen.
 */
export class Ledger {
  /** What the actors have in them. */
  readonly history = new History()
  readonly applied = this.history.vector
  /** What of that is on this replica's disk: durable ≤ applied. */
  readonly durable = new VersionVector()
  readonly recent: Recent
  /** Records of the journal that follow on a checkpoint which is damaged: they can be applied once others have sent what is missing. */
  readonly early: Array<Written> = []
  readonly #replica: string
  readonly #sessions: SessionTable
  readonly #rows: KeptRows
  readonly #documents: Documents
  #writes: Array<Write> = []
  #write = 0
  #position = 0
  #synced = 0
  /** The name that this replica has written under last. */
  #writer: Writer | undefined
  /** The latest time that was heard of. */
  #ms = 0
  /** What the last checkpoint that was begun has in it; and those on the way to the disk, and on it. */
  #taken = new VersionVector()
  #takenBy = new Map<number, VersionVector>()
  #kept = new VersionVector()
  /** It is complete, and the journal is not on the disk as far as it reaches. */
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

  /** Entries that are in the journal, or on their way there. */
  get position(): number {
    return this.#position
  }

  /** How many of them are on the disk. */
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

  /** Where the last checkpoint on the disk stands; 0 before the first. */
  get checkpointed(): number {
    return this.#rows.shelved.position
  }

  /** Applies records that can be applied, in this order, and writes them down. Yields what concurrent assignments lost. */
  append(records: ReadonlyArray<Written>, say: (output: ReplicaOutput) => void): ReadonlyArray<Overwritten> {
    const from = this.#position + 1
    const lost = records.flatMap((written) => this.#apply(written))
    const bytes = records.map((written) => written.bytes)
    say(this.#journal(from, bytes, { written: records, joined: undefined }))
    return lost
  }

  /** Takes in what another replica had when it had seen this. */
  join(state: Omit<Join, "position">, say: (output: ReplicaOutput) => void): void {
    const join = { ...state, position: this.#position + 1 }
    this.#join(join)
    say(this.#journal(join.position, [encodeJoin(join)], { written: [], joined: join.seen.vector }))
  }

  /** All writes up to this one are on the disk. Yields the records in them. */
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
    invariant(this.#synced <= this.#position, "only what was journaled is synced")
    invariant(this.applied.covers(this.durable), "what is durable has been applied")
    return done.flatMap(({ written }) => written)
  }

  /** What is known of a batch. Changes nothing. */
  look(batch: Batch): Admission {
    return this.#sessions.isOpen(batch.client, batch.session) ? this.#sessions.look(batch) : FRESH
  }

  /** Bytes of outcomes after which the rest of this batch is to be postponed. */
  room(batch: Batch, kind: "command" | "query"): number {
    return kind === "query" ? BATCH_OUTCOME_BYTES : this.#sessions.room(batch)
  }

  /** The actor as it is now, for an execution. Throws {@link StoreDamaged}. */
  lend(name: ActorName): ExecutedActor {
    return this.#documents.lend(name)
  }

  /** Throws {@link StoreDamaged}. */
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

  /** Of all actors: the same at replicas that have seen the same. (Which sessions and answers there is no room for, each replica decides by itself.) */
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

  /** A checkpoint that is complete, and may be kept. One is begun if it is time for that. */
  checkpoint(clockMs: number): CheckpointChanges | undefined {
    // The number of batches alone does not make a large actor due; the limits on bytes and commands still do.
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

  /** Whether the checkpoint on the disk has news for a peer. What was joined since is in no record either: then another one is taken. */
  offers(seen: VersionVector): boolean {
    if (!this.recent.reaches(this.#taken)) this.#rows.wantsCheckpoint = true
    return !seen.covers(this.#kept)
  }

  /** A checkpoint is on the disk. Entries of the journal before the one before it are not needed any more. */
  persisted(position: number): ReadonlyArray<ReplicaOutput> {
    if (!this.#rows.persisted(position)) return []
    this.#kept = this.#takenBy.get(position) ?? this.#kept
    for (const taken of this.#takenBy.keys()) if (taken <= position) this.#takenBy.delete(taken)
    return [{ _tag: "Trim", below: this.#rows.shelved.before + 1 }]
  }

  /** Lets go of records that all peers have, or that are too many. */
  trim(stable: VersionVector): void {
    invariant(this.durable.covers(stable), "what is stable is on this replica's disk")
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

  /** An entry of the journal, which a checkpoint may have in it already. */
  #replay(bytes: Uint8Array, snapshot: Snapshot | undefined): void {
    const join = decodeJoin(bytes)
    if (join !== undefined) {
      if (join.position <= (snapshot?.position ?? 0)) return this.recent.startAfter(this.applied)
      if (join.position !== this.#position + 1) return // it had other rows than there are now
      this.#join(join)
      return this.recent.startAfter(this.applied) // others may lack what was joined, too
    }
    const written = { record: decodeRecord(bytes), bytes: Buffer.from(bytes) }
    if (!this.applied.has(written.record.dot)) {
      if (!isNext(written, this.applied)) return void this.early.push(written)
      this.#apply(written)
    }
    this.recent.add(written)
  }

  #apply({ record, bytes }: Written): ReadonlyArray<Overwritten> {
    invariant(this.applied.covers(record.after), "a record is applied after its causes")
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

  /** Whoever asks for this batch again is answered. Sessions are told apart by the times of their records, which are the same on all replicas. */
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

  /** What was applied up to now is to be in a checkpoint. */
  #begin(ms: number): void {
    this.#flush()
    const [position, seen, before] = [this.#position, this.applied.copy(), this.#taken]
    const seal = sealing({ position, seen: this.history, before, writer: this.#writer, ms })
    this.#taken = seen
    this.#takenBy.set(position, seen)
    this.#rows.begin({ position, log: 0 }, seal)
  }

  /** Brings the rows of actors and sessions up to date. */
  #flush(): void {
    this.#documents.flush()
    for (const [session, bytes] of this.#sessions.takeChanges())
      this.#rows.change(sessionId(session), bytes, this.#position)
  }
}

const FRESH: Admission = { _tag: "Fresh" }
/** Records have no chain: they are not voted on. */
const NO_CHAIN = digest("") // any digest has the length that a kept answer needs
