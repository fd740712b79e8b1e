import { ByteReader, ByteWriter, type Entry, type StoredBatchResult } from "@lockstep/core"
import type { ExecutionWitness } from "@lockstep/replication"
import type { ActorName } from "../reports/inspection.ts"
import { RecentBytes } from "./recent-bytes.ts"

/** A wish to read the state between two log entries. */
interface Appointment {
  readonly isTooLate: (next: Entry) => boolean
  readonly read: () => void
  readonly timer: NodeJS.Timeout
}

const APPOINTMENTS_MAX = 32
const CALLED_BYTES_MAX = 1024 * 1024

/**
 * Remembers a state machine's latest entries and results, and lets others read its state at a place in the log.
 * Replicas that name the same place read at the same position, without coordinating.
 */
export class LogWitness implements ExecutionWitness {
  readonly entries: RecentBytes = new RecentBytes()
  readonly results: RecentBytes = new RecentBytes()
  /** The callees of each batch's transactions. Undefined until there is one. */
  #callees: RecentBytes | undefined
  readonly #called = new ByteWriter()
  readonly #appointments = new Set<Appointment>()
  #seq = 0
  #timeNs = 0n

  /** The position of the latest entry. */
  get seq(): number {
    return this.#seq
  }

  /** The log time of the latest entry. */
  get timeNs(): bigint {
    return this.#timeNs
  }

  entryArrives(entry: Entry): void {
    if (this.#appointments.size > 0)
      for (const appointment of this.#appointments) if (appointment.isTooLate(entry)) this.#keep(appointment)
    this.#called.reset()
    this.#seq = entry.seq
    this.#timeNs = entry.timeNs
    this.entries.add(entry.seq, entry.payload, entry.timeNs)
  }

  answered({ seq, outcomes }: StoredBatchResult): void {
    // The result of a repeated batch has the position of the first copy.
    if (seq !== this.#seq) return
    this.results.add(seq, outcomes, 0n)
    if (this.#called.length > 0) (this.#callees ??= new RecentBytes()).add(seq, this.#called.view(), 0n)
  }

  /** Remembers a callee of the transaction at `index` of the latest entry. */
  called(index: number, { type, key }: ActorName): void {
    if (this.#called.length > CALLED_BYTES_MAX) return
    this.#called.varint(index)
    this.#called.string(type)
    this.#called.string(key)
  }

  /** Yields the actors that the transactions at these indexes of a batch have called, once for each call. */
  *calleesOf(seq: number, indexes: ReadonlyArray<number>): Generator<ActorName> {
    const bytes = this.#callees?.find(seq)?.bytes
    if (bytes === undefined) return
    for (const reader = new ByteReader(Buffer.from(bytes)); reader.remaining > 0;) {
      const [index, type, key] = [reader.varint(), reader.string(), reader.string()]
      if (indexes.includes(index)) yield { type, key }
    }
  }

  /**
   * Calls `read` before the first entry that is too late, or once no entry has arrived for `quietMs`. Returns false
   * if too many others wait. `read` must not throw.
   */
  readBefore(isTooLate: (next: Entry) => boolean, quietMs: number, read: () => void): boolean {
    if (this.#appointments.size >= APPOINTMENTS_MAX) return false
    let seen = this.#seq
    const timer = setInterval(() => {
      if (seen === this.#seq) this.#keep(appointment)
      seen = this.#seq
    }, quietMs).unref()
    const appointment = { isTooLate, read, timer }
    this.#appointments.add(appointment)
    return true
  }

  /** Lets everyone read now, because the state is about to be discarded. */
  readNow(): void {
    for (const appointment of this.#appointments) this.#keep(appointment)
  }

  /** Forgets the entries and results. */
  clear(): void {
    this.entries.clear()
    this.results.clear()
    this.#callees = undefined
  }

  #keep(appointment: Appointment): void {
    this.#appointments.delete(appointment)
    clearInterval(appointment.timer)
    appointment.read()
  }
}
