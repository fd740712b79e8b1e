import type { Entry, StoredBatchResult } from "@lockstep/core"
import type { ExecutionWitness } from "@lockstep/replication"
import { RecentBytes } from "./recent-bytes.ts"

/** A wish to read the state between two log entries. */
interface Appointment {
  readonly isTooLate: (next: Entry) => boolean
  readonly read: () => void
  readonly timer: NodeJS.Timeout
}

const APPOINTMENTS_MAX = 32

/**
 * Remembers a state machine's latest entries and results, and lets others read its state at a place in the log.
 * Replicas that name the same place read at the same position, without coordinating.
 */
export class LogWitness implements ExecutionWitness {
  readonly entries: RecentBytes = new RecentBytes()
  readonly results: RecentBytes = new RecentBytes()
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
    this.#seq = entry.seq
    this.#timeNs = entry.timeNs
    this.entries.add(entry.seq, entry.payload, entry.timeNs)
  }

  answered({ seq, outcomes }: StoredBatchResult): void {
    // The result of a repeated batch has the position of the first copy.
    if (seq === this.#seq) this.results.add(seq, outcomes, 0n)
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
  }

  #keep(appointment: Appointment): void {
    this.#appointments.delete(appointment)
    clearInterval(appointment.timer)
    appointment.read()
  }
}
