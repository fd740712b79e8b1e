import { parseActorRowId } from "@lockstep/actor"
import { EMPTY_BUCKET, PAGE_TYPE, STATE_TREE_BUCKET_COUNT, type Digest } from "@lockstep/core"
import {
  type Checkpoint,
  type CheckpointChanges,
  type DiskState,
  type CheckpointTransferSource,
  type RepairableCheckpoints,
  type StagedBucket,
  type ProbationState,
  bucketOfRow,
  type CheckpointReader,
  InMemoryStaging,
  type StagedCheckpoint,
  mergeCheckpointDeltas,
  type StuckRecord,
  type Execution,
  type WatchdogOptions,
  type StuckOutput,
} from "@lockstep/replication"
import { SimulatedJournal } from "./disk-journal.ts"
import type { SimulatedPages } from "./disk-pages.ts"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

interface StoredCheckpoint {
  readonly seq: number
  readonly header: Uint8Array
  readonly rows: Map<string, Uint8Array>
  readonly buckets: ReadonlyMap<number, Digest>
}

/**
 * One replica's simulated disk. Checkpoint writes are atomic, and a crash may keep or lose each unsynced
 * write. Faults can also corrupt the disk or restore an old backup.
 */
export class SimulatedDisk implements CheckpointReader, RepairableCheckpoints {
  readonly #schedule: EventSchedule
  readonly #random: Random
  readonly #name: string
  /**
   * The checkpoints on this disk, oldest first. An old checkpoint is retained for as long as a peer may
   * request it.
   */
  #checkpoints: ReadonlyArray<StoredCheckpoint> = []
  #pending: Array<CheckpointChanges> = []
  /** Changes that could not be written because the disk was full. */
  #unwritten: CheckpointChanges | undefined
  #backup: ReadonlyArray<StoredCheckpoint> = []
  /** Replaces the newest checkpoint at the next `load`, unless the process ends before. */
  #indexed: Checkpoint | undefined
  #stage = new InMemoryStaging()
  #syncedAtMs = 0
  #floor = 0
  /** Time of the last read by a peer, by checkpoint position. */
  readonly #readAtMs = new Map<number, number>()
  readonly #bucketsOfRows = new Map<string, number>()
  /** The ids of each stored checkpoint's rows, by bucket. */
  readonly #idsByBucket = new WeakMap<StoredCheckpoint, ReadonlyMap<number, ReadonlyArray<string>>>()
  /** The bytes that the disk holds in place of some row versions. See `damageColdRow`. */
  #rotten = new WeakMap<Uint8Array, Uint8Array>()
  readonly journal: SimulatedJournal
  /** Set in worlds with tables. */
  pages: SimulatedPages | undefined
  /**
   * The disk condition that is reported to the replica at its next start: `first-start`, `intact` or `lost`.
   * A disk that was restored from a backup, or whose journal was truncated, is still reported as `intact`, as
   * in production.
   */
  state: DiskState = "first-start"
  #backupState: DiskState = "lost"
  /** Set once an empty folder has taken the place of the disk, and once the disk has returned after that. */
  diskLoss: "absent" | "outdated" | undefined
  isFull = false
  /** Extra latency of each sync. */
  slowMs = 0
  /** No sync begins before this time. */
  hungUntilMs = 0
  /**
   * The persisted record of the replica's probation, the period after a state repair in which the replica may
   * not vote. Undefined if the replica was never on probation.
   */
  probation: ProbationState | undefined
  /** The watchdog's records, with the limit and the number of the build that they were made under. */
  stuck: ReadonlyArray<Omit<StuckRecord, "isOutdated"> & { readonly limit: number; readonly build: number }> =
    []
  skipped: ReadonlyArray<Execution> = []
  hasAbstained = false
  /** Whether the disk has ever returned to a backup, whose proofs may be false. */
  wasRolledBack = false
  /** The proof that the replica's next incarnation uses up. */
  proof: Pick<WatchdogOptions, "provenFrom" | "writers"> | undefined
  #backupStuck: Pick<SimulatedDisk, "stuck" | "skipped" | "hasAbstained" | "proof"> = {
    stuck: [],
    skipped: [],
    hasAbstained: false,
    proof: undefined,
  }

  constructor(options: {
    readonly schedule: EventSchedule
    readonly random: Random
    readonly name: string
    /**
     * A separate random number generator for the journal. If the journal shared the disk's generator, it
     * would alter the random sequence in simulations of replication modes that do not use a journal.
     */
    readonly journalRandom: Random
  }) {
    const { schedule, name } = options
    this.#schedule = schedule
    this.#random = options.random
    this.#name = name
    this.journal = new SimulatedJournal({
      schedule,
      random: options.journalRandom,
      name,
      isFull: () => this.isFull,
      slowMs: () => Math.max(0, this.hungUntilMs - schedule.nowMs) + this.slowMs,
    })
  }

  /** Returns the newest synced checkpoint, which a restarted replica would load. */
  load(): Checkpoint | undefined {
    const indexed = this.#indexed
    this.#indexed = undefined
    return indexed ?? (this.#newest && { header: this.#newest.header, rows: this.rows() })
  }

  /** Stores the first checkpoint of a partition that comes from a split. `indexed` is the same one, still in memory. */
  seed(checkpoint: StoredCheckpoint, indexed: Checkpoint | undefined): void {
    this.journal.clear()
    this.state = "intact"
    this.#checkpoints = [checkpoint]
    this.#indexed = indexed
  }

  /** The position of the newest synced checkpoint, or 0. */
  get checkpointSeq(): number {
    return this.#newest?.seq ?? 0
  }

  rows(): Iterable<readonly [string, Uint8Array]> {
    return [...(this.#newest?.rows ?? [])]
  }

  read(id: string): Uint8Array | undefined {
    const bytes = this.#newest?.rows.get(id)
    return bytes && (this.pages?.read(id, bytes) ?? bytes)
  }

  /**
   * Log position of the oldest checkpoint that a peer has read in the last `RECENT_READ_MS` milliseconds.
   * Undefined if no peer has read a checkpoint in that time.
   */
  get fetched(): number | undefined {
    const recent = [...this.#readAtMs].filter(([, atMs]) => this.#schedule.nowMs - atMs < RECENT_READ_MS)
    return recent.length === 0 ? undefined : Math.min(...recent.map(([seq]) => seq))
  }

  /** Records that a peer has asked for the checkpoint at `seq`. */
  noteRead(seq: number): void {
    this.#readAtMs.set(seq, this.#schedule.nowMs)
  }

  #at(seq: number): StoredCheckpoint | undefined {
    return this.#checkpoints.find((checkpoint) => checkpoint.seq === seq)
  }

  newestSeq(): number | undefined {
    return this.#newest?.seq
  }

  digest(seq: number, index: number): Digest {
    return this.#at(seq)?.buckets.get(index) ?? EMPTY_BUCKET
  }

  repair(seq: number, index: number, { rows }: StagedBucket): boolean {
    if (this.isFull) return false
    for (const id of new Set([...this.bucket(seq, index).keys(), ...rows.keys()])) {
      const bytes = rows.get(id)
      this.#replace(id, this.#at(seq)?.rows.get(id), bytes && Buffer.from(bytes))
    }
    return true
  }

  /** Replaces a version of a row in all checkpoints that share it. */
  #replace(id: string, version: Uint8Array | undefined, bytes: Uint8Array | undefined): void {
    for (const kept of this.#checkpoints) {
      if (kept.rows.get(id) !== version) continue
      if (bytes === undefined) kept.rows.delete(id)
      else kept.rows.set(id, bytes)
      this.#idsByBucket.delete(kept)
    }
  }

  /**
   * Flips a bit in a stored row, which is a page if there is any. Returns false if there is no row. The row stays cold:
   * only the scrubber and peers see the damage. Calls and restarts meet damage in the fault `disk-rotten`.
   */
  damageColdRow(random: Random): boolean {
    const rows = [...(this.#newest?.rows ?? [])].filter(([, bytes]) => bytes.length > 0)
    if (rows.length === 0) return false
    const pages = rows.filter(([id]) => parseActorRowId(id)?.type === PAGE_TYPE)
    const [, bytes] = random.pick(pages.length > 0 ? pages : rows)
    this.#rotten.set(bytes, withFlippedBit(bytes, random))
    return true
  }

  undoColdDamage(): void {
    this.#rotten = new WeakMap()
  }

  /** Whether the newest checkpoint still has a row that `damageColdRow` has damaged. */
  get hasColdDamage(): boolean {
    return this.#newest?.rows.values().some((bytes) => this.#rotten.has(bytes)) === true
  }

  manifest(seq: number): ReturnType<CheckpointTransferSource["manifest"]> {
    const kept = this.#at(seq)
    if (kept === undefined) return undefined
    const buckets = [...EMPTY_BUCKETS]
    for (const [index, digest] of kept.buckets) buckets[index] = digest
    return { header: kept.header, buckets }
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    const kept = this.#at(seq)
    if (kept === undefined) return new Map()
    const ids = this.#idsByBucket.get(kept) ?? Map.groupBy(kept.rows.keys(), (id) => this.#bucketOf(id))
    this.#idsByBucket.set(kept, ids)
    const rows = new Map<string, Uint8Array>()
    for (const id of ids.get(index) ?? []) {
      const bytes = kept.rows.get(id)
      if (bytes !== undefined) rows.set(id, this.#rotten.get(bytes) ?? bytes)
    }
    return rows
  }

  /** A scan of a checkpoint would otherwise hash every row's id once for each bucket. */
  #bucketOf(id: string): number {
    const index = this.#bucketsOfRows.get(id) ?? bucketOfRow(id)
    this.#bucketsOfRows.set(id, index)
    return index
  }

  write(next: CheckpointChanges, done: () => void): void {
    const changes = mergeCheckpointDeltas(this.#unwritten, next)
    this.#unwritten = this.isFull ? changes : undefined
    if (this.isFull)
      return this.#schedule.after(RETRY_MS, `${this.#name} retries`, () => {
        if (this.#unwritten === changes) this.write(changes, done)
      })
    this.#pending.push(changes)
    // writes reach the disk in order
    const freeAtMs = Math.max(this.#syncedAtMs, this.#schedule.nowMs, this.hungUntilMs)
    this.#syncedAtMs = freeAtMs + 0.2 + this.#random.exponential(3) + this.slowMs
    this.#schedule.after(this.#syncedAtMs - this.#schedule.nowMs, `${this.#name} syncs`, () => {
      if (!this.#pending.includes(changes)) return // the process has crashed in the meantime
      this.#pending = this.#pending.filter((other) => other !== changes)
      this.#apply(changes)
      done()
    })
  }

  /**
   * Allows the disk to delete the checkpoints before log position `below`. Call this once no peer will start
   * to fetch those checkpoints.
   */
  release(below: number): void {
    this.#floor = below
  }

  /** Temporary storage for the buckets that were fetched from a peer's checkpoint and are not installed yet. */
  get stage(): InMemoryStaging {
    return this.#stage
  }

  /**
   * The digests of the checkpoint buckets that this disk already has, so that the replica need not fetch them
   * from a peer. Covers the newest checkpoint and the buckets fetched so far. Each iteration reflects the
   * disk's current contents.
   */
  get held(): Iterable<Digest> {
    return { [Symbol.iterator]: () => this.#held().values() }
  }

  #held(): ReadonlySet<Digest> {
    return new Set([...this.#stage.digests(), ...(this.#newest?.buckets.values() ?? [])])
  }

  /**
   * Clears the journal and the pending writes, and replaces all stored checkpoints with one that was fetched from a
   * peer. Returns false, and keeps the old checkpoints, if part of the fetched one is missing from the disk.
   */
  install(checkpoint: StagedCheckpoint): boolean {
    const { seq, header, buckets } = checkpoint
    this.journal.clear() // its records do not continue this checkpoint
    this.#pending = []
    this.#unwritten = undefined
    const held = this.#held()
    if ([...buckets.values()].some((digest) => !held.has(digest))) return false
    const own = this.#newest
    const staying = [...(own?.rows ?? [])].filter(([id]) => {
      const index = bucketOfRow(id)
      return own?.buckets.get(index) === buckets.get(index)
    })
    const rows = new Map([...staying, ...this.#stage.take(checkpoint)])
    this.#checkpoints = [{ seq, header, buckets, rows }]
    return true
  }

  /** Simulates a process crash: only a random prefix of the unsynced writes survives. */
  crash(): void {
    for (const changes of this.#pending) {
      if (!this.#random.chance(0.5)) break // writes are in order
      this.#apply(changes)
    }
    this.#pending = []
    this.#unwritten = this.#indexed = undefined
    this.journal.crash()
  }

  storeForWatchdog(output: StuckOutput): void {
    if (output._tag === "Abstain") this.hasAbstained = output.execution !== undefined
    if (output._tag !== "ForgetStuck") return
    this.stuck = this.stuck.filter(({ seq }) => seq > output.seq)
    this.skipped = output.skipped
  }

  forgetWatchdog(): void {
    this.stuck = []
    this.skipped = []
    this.hasAbstained = false
    this.proof = undefined
  }

  /** Erases the checkpoints and the journal. */
  wipe(): void {
    this.forgetCheckpoints()
    this.forgetWatchdog()
    this.journal.clear()
  }

  /**
   * Erases the checkpoints, and marks the disk as lost. Also erases the record that the replica is on
   * probation (barred from voting after a state repair).
   */
  forgetCheckpoints(): void {
    this.state = "lost"
    this.#checkpoints = []
    this.probation = undefined
    this.#pending = []
    this.#unwritten = undefined
    this.#stage = new InMemoryStaging()
  }

  /** Corrupts one journal record, and flips one bit in a row of the newest checkpoint. */
  corrupt(): void {
    this.journal.corrupt()
    const rows = [...(this.#newest?.rows ?? [])]
    if (rows.length === 0) return
    const [id, bytes] = this.#random.pick(rows)
    this.#newest?.rows.set(id, withFlippedBit(bytes, this.#random))
  }

  /** Takes a backup of the disk, for `rollBack`. */
  backUp(): void {
    this.#backup = this.#checkpoints.map((kept) => ({ ...kept, rows: new Map(kept.rows) }))
    this.#backupState = this.state
    const { stuck, skipped, hasAbstained, proof } = this
    this.#backupStuck = { stuck, skipped, hasAbstained, proof }
    this.journal.backUp()
  }

  /** Hides the disk's contents until `rollBack`. The replica must be down. */
  unmount(): void {
    this.backUp()
    this.wipe()
    this.diskLoss = "absent"
  }

  /** Restores the backup. The replica must be down. */
  rollBack(): void {
    const isOutdated = this.diskLoss === "absent" && this.state === "intact"
    this.diskLoss = isOutdated ? "outdated" : undefined
    this.#checkpoints = this.#backup.map((kept) => ({ ...kept, rows: new Map(kept.rows) }))
    this.state = isOutdated ? "lost" : this.#backupState
    Object.assign(this, this.#backupStuck, { wasRolledBack: true })
    this.journal.rollBack()
  }

  /**
   * The position of the last record that the disk holds durably, either in the journal or as part of a
   * checkpoint.
   */
  get lastPosition(): number {
    return Math.max(this.checkpointSeq, this.journal.last)
  }

  get headers(): ReadonlyArray<Uint8Array> {
    return this.#checkpoints.map(({ header }) => header)
  }

  get #newest(): StoredCheckpoint | undefined {
    return this.#checkpoints.at(-1)
  }

  #apply(changes: CheckpointChanges): void {
    const { seq, header, rows, buckets } = changes
    const before = this.#checkpoints.filter((checkpoint) => checkpoint.seq < seq)
    const base = this.#checkpoints.findLast((checkpoint) => checkpoint.seq <= seq)
    const kept = new Map(base?.rows)
    for (const [id, bytes] of rows) {
      if (bytes === undefined) kept.delete(id)
      else kept.set(id, bytes)
    }
    this.pages?.stored(changes, kept)
    const digests = new Map([...(base?.buckets ?? []), ...buckets])
    const after = this.#checkpoints.filter((checkpoint) => checkpoint.seq > seq)
    const all = [...before, { seq, header, rows: kept, buckets: digests }, ...after]
    const oldest = all.findLastIndex((checkpoint) => checkpoint.seq <= this.#floor)
    this.#checkpoints = all.slice(Math.max(0, oldest))
  }
}

function withFlippedBit(bytes: Uint8Array, random: Random): Uint8Array {
  const rotten = Buffer.from(bytes)
  const at = random.integer(0, Math.max(0, rotten.length - 1))
  rotten[at] = (rotten[at] ?? 0) ^ (1 << random.integer(0, 7))
  return rotten
}

const RECENT_READ_MS = 1000
/** The runtime repeats a failed write after this time. */
const RETRY_MS = 2000

const EMPTY_BUCKETS: ReadonlyArray<Digest> = Array.from(
  { length: STATE_TREE_BUCKET_COUNT },
  () => EMPTY_BUCKET,
)
