import type { ReplicaInput } from "@lockstep/replication"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/** A journal write, which replaces all records from position `from` on. */
export interface JournalWrite {
  /** Sequence number of the write. */
  readonly write: number
  readonly from: number
  readonly records: ReadonlyArray<Uint8Array>
}

interface SimulatedJournalOptions {
  readonly schedule: EventSchedule
  readonly random: Random
  readonly name: string
  /** Returns true while the disk is full and writes fail. */
  readonly isFull: () => boolean
  /** Returns the current extra latency of a sync. */
  readonly slowMs: () => number
}

/** Delay before retrying a write that failed on a full disk. */
const RETRY_MS = 100

/**
 * The journal on a simulated disk, with group commit: all writes that arrive during one sync are flushed
 * together by the next sync. A crash keeps a random, possibly empty prefix of the unsynced writes. The last
 * surviving write may be incomplete.
 */
export class SimulatedJournal {
  /** Called when writes begin to fail, and when they succeed again. */
  onHealth: ((input: ReplicaInput) => void) | undefined
  #isFailing = false
  readonly #options: SimulatedJournalOptions
  /** Position of the first record in `#records`, which holds the synced records. */
  #first = 1
  #records: Array<Uint8Array> = []
  #unsynced: Array<JournalWrite & { readonly done: (write: number) => void }> = []
  #isSyncing = false
  /**
   * A counter that is incremented whenever unsynced writes are discarded. A scheduled sync does nothing if
   * the counter has changed since the sync was scheduled.
   */
  #generation = 0
  #backup: { readonly first: number; readonly records: ReadonlyArray<Uint8Array> } = { first: 1, records: [] }

  constructor(options: SimulatedJournalOptions) {
    this.#options = options
  }

  /** Returns the synced records, which a restarted replica would read. */
  records(): ReadonlyArray<Uint8Array> {
    return [...this.#records]
  }

  /** Position of the last synced record. */
  get last(): number {
    return this.#first + this.#records.length - 1
  }

  /**
   * Queues a write. When a sync completes, the journal calls `done` only for the last write in that sync.
   * That one callback also acknowledges all earlier writes.
   */
  write(write: JournalWrite, done: (write: number) => void): void {
    this.#unsynced.push({ ...write, done })
    this.#sync()
  }

  /** Discards the records below position `below`. */
  trim(below: number): void {
    const count = Math.min(this.#records.length, below - this.#first)
    if (count <= 0) return
    this.#records.splice(0, count)
    this.#first += count
  }

  /** Simulates a process crash: only a random prefix of the unsynced records survives. */
  crash(): void {
    const { random } = this.#options
    const unsynced = this.#forgetUnsynced()
    for (const write of unsynced) {
      if (random.chance(0.5)) {
        this.#put(write)
        continue
      }
      if (random.chance(0.5))
        this.#put({ ...write, records: write.records.slice(0, random.integer(0, write.records.length)) })
      return
    }
  }

  /** Discards all records, synced or not. */
  clear(): void {
    this.#forgetUnsynced()
    this.#first = 1
    this.#records = []
  }

  /**
   * Simulates a bit flip in a random record, by discarding that record and all later records. A real journal
   * is truncated in the same way when it is reopened and finds a bad checksum.
   */
  corrupt(): void {
    if (this.#records.length > 0)
      this.#records.length = this.#options.random.integer(0, this.#records.length - 1)
  }

  backUp(): void {
    this.#backup = { first: this.#first, records: [...this.#records] }
  }

  rollBack(): void {
    this.#forgetUnsynced()
    this.#first = this.#backup.first
    this.#records = [...this.#backup.records]
  }

  #sync(): void {
    if (this.#isSyncing || this.#unsynced.length === 0) return
    this.#isSyncing = true
    const { schedule, random, name, isFull, slowMs } = this.#options
    const generation = this.#generation
    if (isFull())
      return schedule.after(RETRY_MS, `${name} journals again`, () => {
        if (generation !== this.#generation) return
        this.#setFailing(true)
        this.#syncNext()
      })
    const count = this.#unsynced.length
    schedule.after(0.2 + random.exponential(2) + slowMs(), `${name} journals`, () => {
      if (generation !== this.#generation) return
      const written = this.#unsynced.splice(0, count)
      for (const write of written) this.#put(write)
      const last = written.at(-1)
      this.#syncNext()
      this.#setFailing(false)
      last?.done(last.write)
    })
  }

  #setFailing(isFailing: boolean): void {
    if (isFailing === this.#isFailing) return
    this.#isFailing = isFailing
    this.onHealth?.(isFailing ? { _tag: "JournalFailed", error: "ENOSPC" } : { _tag: "JournalResumed" })
  }

  #syncNext(): void {
    this.#isSyncing = false
    this.#sync()
  }

  #put({ from, records }: JournalWrite): void {
    const end = this.#first + this.#records.length
    // a write that is not contiguous with the existing records makes them useless
    if (from > end || from < this.#first) {
      this.#first = from
      this.#records = []
    }
    this.#records.length = from - this.#first
    this.#records.push(...records)
  }

  #forgetUnsynced(): ReadonlyArray<JournalWrite> {
    const unsynced = this.#unsynced
    this.#unsynced = []
    this.#isSyncing = false
    this.#isFailing = false
    this.#generation++
    return unsynced
  }
}
