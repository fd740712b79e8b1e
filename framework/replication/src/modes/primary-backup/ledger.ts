import {
  type Admission,
  type Answer,
  type Batch,
  BATCH_OUTCOME_BYTES,
  type Digest,
  digest,
  type Entry,
  invariant,
  SessionTable,
} from "@lockstep/core"
import { type Checkpoint, type CheckpointChanges, ENTRY_OVERHEAD_BYTES } from "../../protocol/checkpoint.ts"
import { type Extent, KeptRows } from "../../storage/kept-rows.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import type { ReadUpTo } from "../../replica/past.ts"
import { sessionId } from "../../storage/row.ts"
import { History, type Written } from "./history.ts"
import { decodeRecord, type JournalRecord } from "./record.ts"
import { decodeSnapshot, sealing } from "./snapshot.ts"
import type { Terms } from "./terms.ts"

/**
 * What a replica holds: records, of which the first ones are committed, and the rows that those have come to. Rows of records that are not
 * committed stand apart, so that they can be taken back.
 */
export class Ledger {
  readonly #options: ReplicaOptions
  #history = new History()
  readonly #sessions: SessionTable
  readonly #rows: KeptRows
  #committed = 0
  /** Writes of the journal that are not on the disk, and up to where it is. */
  #writes: Array<{ readonly write: number; readonly from: number; readonly last: number }> = []
  #write = 0
  #synced = 0
  constructor(options: ReplicaOptions) {
    this.#options = options
    this.#sessions = new SessionTable(options.sessionLimits)
    this.#rows = new KeptRows(options)
    if (options.shelf !== undefined) this.#sessions.noteChanges()
  }

  get history(): History {
    return this.#history
  }

  get sessions(): number {
    return this.#sessions.size
  }

  get actors(): number {
    return this.#rows.actors
  }

  /** Every record up to here is acknowledged, as far as this replica knows. */
  get committed(): number {
    return this.#committed
  }

  /** Every record up to here is on this replica's disk. */
  get durable(): number {
    return Math.min(this.#synced, this.#history.last, ...this.#writes.map(({ from }) => from - 1))
  }

  /** Position of the last checkpoint that is on the disk, and how far it has read the log. */
  get shelved(): Extent {
    return this.#rows.shelved
  }

  /** Position of the last checkpoint that is on the disk, if there is one: it has read something of the log, although it may hold no record. */
  get checkpointed(): number | undefined {
    return this.shelved.log === 0 ? undefined : this.shelved.position
  }

  get wantsCheckpoint(): boolean {
    return this.#rows.wantsCheckpoint
  }

  /** Somebody needs one that has read further in the log. */
  set wantsCheckpoint(wants: boolean) {
    this.#rows.wantsCheckpoint = wants
  }

  /** Begins with what is on the disk. Throws Malformed for a checkpoint that is damaged. */
  restore(checkpoint: Checkpoint | undefined, terms: Terms): ReadUpTo | undefined {
    const snapshot = checkpoint && decodeSnapshot(checkpoint.header, terms)
    if (checkpoint !== undefined && snapshot !== undefined)
      this.#sessions.restore(this.#rows.restore(checkpoint, snapshot.root))
    const start = snapshot?.position ?? 0
    this.#history = new History(start, snapshot?.spans)
    this.#committed = start
    this.#rows.startAt({ position: start, log: snapshot?.log.seq ?? 0 })
    for (const bytes of this.#options.journal ?? []) {
      const record = decodeRecord(bytes)
      const { last, lastTerm } = this.#history
      // an earlier primary's, let go of when the process ended
      const isStale = record.position > last && record.term < lastTerm
      if (record.position > last + 1 || isStale) break
      if (record.position > start) this.#history.append({ record, bytes: Buffer.from(bytes) })
    }
    this.#synced = this.#history.last
    return snapshot?.log
  }

  /** Adds records at the end, and writes them down. */
  append(records: ReadonlyArray<Written>): ReplicaOutput {
    const from = this.#history.last + 1
    for (const written of records) this.#history.append(written)
    return this.#journal(
      from,
      records.map(({ bytes }) => bytes),
    )
  }

  /** Lets go of records that are not the group's. */
  truncate(position: number): ReplicaOutput {
    invariant(position >= this.#committed, "what is committed is not taken back")
    this.#history.truncate(position)
    return this.#journal(position + 1, [])
  }

  journaled(write: number): void {
    const done = this.#writes.filter((other) => other.write <= write)
    this.#writes = this.#writes.slice(done.length)
    for (const { last } of done) this.#synced = last
  }

  /** The rows of this record can be seen by the next execution, although it is not committed. */
  show({ position, rows }: JournalRecord): void {
    for (const { id, bytes } of rows) this.#rows.show(id, bytes, position)
  }

  /** Nothing that is not committed can be seen any more. */
  hide(): void {
    this.#rows.hide()
  }

  /** Takes in the records up to this position. Yields them, with the answers that they are. */
  *commit(position: number): Generator<{ readonly record: JournalRecord; readonly answer: Answer }> {
    while (this.#committed < position) {
      const written = this.#history.settle(this.#committed + 1)
      invariant(written !== undefined, "what is committed is there")
      this.#committed++
      const { record, bytes: whole } = written
      this.#rows.committed(record.count, whole.length)
      const answer = answerOf(record)
      if (record.count === 0) this.#sessions.open(record.session, record.client)
      else {
        const admission = this.#sessions.admit(batchOf(record), record.position)
        if (admission._tag === "Fresh") this.#sessions.record(answer)
      }
      for (const { id, bytes } of record.rows) this.#rows.change(id, bytes, record.position)
      yield { record, answer }
    }
  }

  /** What the history says of a batch. Changes nothing. */
  look(batch: Batch): Admission {
    return this.#sessions.look(batch)
  }

  /** Bytes of outcomes after which the rest of this batch is to be postponed. (Nothing is kept of what queries answer.) */
  room(batch: Batch, kind: "command" | "query"): number {
    return kind === "query" ? BATCH_OUTCOME_BYTES : this.#sessions.room(batch)
  }

  /** The row of an actor by its id, as `seen`: committed records only, or all. Throws Malformed where the shelf's is damaged. */
  row(id: string, seen: "committed" | "all"): Uint8Array | undefined {
    return this.#rows.get(id, seen)
  }

  /**
   * A checkpoint, once it is complete. One of what is committed now is begun if it is time for that. Without a disk none is taken: all records stay
   * in memory.
   */
  checkpoint(log: ReadUpTo, terms: Terms): CheckpointChanges | undefined {
    const extent = { position: this.#committed, log: log.seq }
    if (this.#rows.isDue(extent) && !this.#isTruncating) this.#begin(log, terms)
    return this.#rows.complete()
  }

  /** Whether the shell is to be asked for time, which it is once until it says that there is some. */
  asks(): boolean {
    return this.#rows.asks()
  }

  /** There is time for more of the checkpoint that is underway: it is to be complete before the next one is due. */
  proceed(): void {
    this.#rows.proceed(this.#committed)
  }

  /** An entry of the log, whatever it holds: it takes room there until a checkpoint has read further. */
  read({ payload, source }: Entry): void {
    this.#rows.read(payload.length + source.length + ENTRY_OVERHEAD_BYTES)
  }

  /** Records that were let go of may still be on the disk: whoever begins with a later checkpoint does not read again why they are gone. */
  get #isTruncating(): boolean {
    return this.#writes.some(({ from, last }) => last < from)
  }

  /** A checkpoint is on the disk. Records before the one before it are not needed any more. */
  persisted(position: number, fetched = Number.POSITIVE_INFINITY): ReadonlyArray<ReplicaOutput> {
    if (!this.#rows.persisted(position)) return []
    const { before } = this.#rows.shelved
    // whoever fetches an older one goes on with the records behind that; if it takes too long, it fetches another one
    const isMuch = this.#history.bytesUpTo(before) > FETCHED_BYTES_MAX
    this.#history.trim(isMuch ? before : Math.min(before, fetched))
    return [{ _tag: "Trim", below: before + 1 }]
  }

  /** A checkpoint that the disk did not take may reach it with the next one only. */
  tick(): void {
    this.#rows.tick()
  }

  /** Of everything that is committed. */
  digest(): Digest {
    this.#changeSessions()
    return this.#rows.tree().root()
  }

  /** What is committed now is to be in a checkpoint. */
  #begin(log: ReadUpTo, terms: Terms): void {
    this.#changeSessions()
    const position = this.#committed
    const seal = sealing({ position, spans: this.#history.spansUpTo(position), log }, terms)
    this.#rows.begin({ position, log: log.seq }, seal)
  }

  #changeSessions(): void {
    for (const [session, bytes] of this.#sessions.takeChanges())
      this.#rows.change(sessionId(session), bytes, this.#committed)
  }

  #journal(from: number, records: ReadonlyArray<Buffer>): ReplicaOutput {
    const write = ++this.#write
    this.#writes.push({ write, from, last: from + records.length - 1 })
    return { _tag: "Journal", write, from, records }
  }
}

/** Of records that are kept for a replica that fetches a checkpoint: with more, it has to fetch another one. */
const FETCHED_BYTES_MAX = 256 * 1024 * 1024

/** Records have no chain: they are not voted on. */
const NO_CHAIN = digest("") // any digest has the length that a kept answer needs

function answerOf(record: JournalRecord): Answer {
  const { position: seq, session, number, count, outcomes } = record
  return { seq, chain: NO_CHAIN, session, number, count, outcomes }
}

function batchOf(record: JournalRecord) {
  const { client, session, number, settledBelow, count } = record
  return { client, session, number, settledBelow, commands: { length: count } }
}
