import { type Digest, Malformed } from "@lockstep/core"
import type { Checkpoint, CheckpointChanges } from "../checkpoint.ts"
import { KeptRows } from "../kept-rows.ts"
import type { ReplicaOptions, ReplicaOutput } from "../mode.ts"
import { StoreDamaged } from "../multi-master/ledger.ts"
import { actorIdsOf } from "../row.ts"
import { decode, encode } from "./codec.ts"
import { DigestTree } from "./digest-tree.ts"
import { Header, JournalRecord, type Standing } from "./record.ts"
import { documentOf, joined, NO_ROW, type Update } from "./update.ts"

/** So many may wait for a disk that is slow; then it is given nothing more. */
const WAITING_MAX = 4096

/** The actors that a replica holds, and what of that is on its disk: synced ≤ position. */
export class Ledger {
  readonly tree = new DigestTree()
  /** Is told of each actor that comes. */
  onNew: (id: string) => void = () => undefined
  readonly #rows: KeptRows
  readonly #say: (output: ReplicaOutput) => void
  readonly #waiting: Array<{ readonly position: number; readonly goOn: () => void }> = []
  #standing: Standing
  #actors = 0
  #position = 0
  #synced: number
  /** Where this run's first write stands, less one. */
  readonly #begun: number
  /** It is complete, and the journal is not on the disk as far as it reaches. */
  #complete: CheckpointChanges | undefined

  constructor(options: ReplicaOptions, say: (output: ReplicaOutput) => void) {
    this.#rows = new KeptRows(options)
    this.#say = say
    this.#standing = { roster: options.roster, isFilled: false }
    if (options.restore !== undefined) this.#restore(options.restore)
    let hasGap = false
    for (const bytes of options.journal ?? []) {
      const record = decode(JournalRecord, Buffer.from(bytes))
      hasGap ||= record.position > this.#position + 1 // its checkpoint was damaged
      if (record.position > this.#position) this.#apply(record, bytes.length)
    }
    if (hasGap) this.#standing = { ...this.#standing, isFilled: false }
    this.#begun = this.#synced = this.#position
  }

  get position(): number {
    return this.#position
  }

  get actors(): number {
    return this.#actors
  }

  /** As it was written down last. */
  get standing(): Standing {
    return this.#standing
  }

  get checkpointed(): number {
    return this.#rows.shelved.position
  }

  get isBacklogged(): boolean {
    return this.#waiting.length >= WAITING_MAX
  }

  /** Throws {@link StoreDamaged}. */
  row(id: string): Uint8Array {
    try {
      return (this.tree.has(id) ? this.#rows.get(id) : undefined) ?? NO_ROW
    } catch (cause) {
      if (cause instanceof Malformed) throw new StoreDamaged(cause.message, { cause })
      throw cause
    }
  }

  rows(ids: ReadonlyArray<string>): ReadonlyArray<Update> {
    return ids.map((id) => [id, this.row(id)])
  }

  /** The encoded documents of one class. */
  *documents(type: string): Iterable<Uint8Array> {
    for (const [id, row] of this.#rows.all()) {
      const document = id.startsWith(actorIdsOf(type)) ? documentOf(row) : undefined
      if (document !== undefined) yield document
    }
  }

  /** Takes all updates, or none: yields how many were news, or undefined where one needs something that is not here. */
  join(updates: ReadonlyArray<Update>): number | undefined {
    const rows: Array<Update> = []
    for (const [id, update] of updates) {
      const before = this.row(id)
      const row = joined(before, update)
      if (row === undefined) return undefined
      if (row !== before) rows.push([id, row])
    }
    if (rows.length > 0) this.#append({ _tag: "Rows", position: this.#position + 1, rows })
    return rows.length
  }

  drop(ids: ReadonlyArray<string>): void {
    this.#append({ _tag: "Rows", position: this.#position + 1, rows: ids.map((id) => [id, undefined]) })
  }

  stand(standing: Standing): void {
    this.#append({ _tag: "Standing", position: this.#position + 1, standing })
  }

  /** Goes on once all that is here now is on the disk. */
  whenSynced(goOn: () => void): void {
    if (this.#synced === this.#position) goOn()
    else this.#waiting.push({ position: this.#position, goOn })
  }

  journaled(write: number): void {
    this.#synced = this.#begun + write
    while ((this.#waiting[0]?.position ?? Infinity) <= this.#synced) this.#waiting.shift()?.goOn()
  }

  /** Begins one if it is time for that, and has one kept that is complete. */
  checkpoint(): void {
    const [position, standing] = [this.#position, this.#standing]
    if (this.#complete === undefined && this.#rows.isDue({ position, log: 0 }))
      this.#rows.begin({ position, log: 0 }, (root) =>
        encode(Header, { _tag: "Header", position, standing, root }),
      )
    this.#complete ??= this.#rows.complete()
    if (this.#rows.asks()) this.#say({ _tag: "Continue" })
    if (this.#complete === undefined || this.#complete.seq > this.#synced) return
    this.#say({ _tag: "Persist", changes: this.#complete })
    this.#complete = undefined
  }

  proceed(): void {
    this.#rows.proceed(this.#position)
  }

  tick(): void {
    this.#rows.tick()
  }

  /** A checkpoint is on the disk. The journal before the one before it is not needed any more. */
  persisted(position: number): void {
    if (this.#rows.persisted(position)) this.#say({ _tag: "Trim", below: this.#rows.shelved.before + 1 })
  }

  #append(record: JournalRecord): void {
    const bytes = encode(JournalRecord, record)
    this.#apply(record, bytes.length)
    this.#say({
      _tag: "Journal",
      write: record.position - this.#begun,
      from: record.position,
      records: [bytes],
    })
  }

  #apply(record: JournalRecord, size: number): void {
    this.#position = record.position
    if (record._tag === "Standing") return void (this.#standing = record.standing)
    for (const [id, row] of record.rows) {
      this.#rows.change(id, row, record.position)
      this.#index(id, row)
    }
    this.#rows.committed(record.rows.length, size)
  }

  #restore({ header, rows }: Checkpoint): void {
    const { position, standing, root } = decode(Header, header)
    this.#rows.restore({ header, rows: this.#indexing(rows) }, root as Digest) // it is compared with one
    this.#rows.startAt({ position, log: 0 })
    this.#position = position
    this.#standing = standing
  }

  *#indexing(rows: Checkpoint["rows"]): Checkpoint["rows"] {
    for (const row of rows) {
      this.#index(...row)
      yield row
    }
  }

  #index(id: string, row: Uint8Array | undefined): void {
    const more = Number(row !== undefined) - Number(this.tree.has(id))
    this.#actors += more
    this.tree.set(id, row)
    if (more > 0) this.onNew(id)
  }
}
