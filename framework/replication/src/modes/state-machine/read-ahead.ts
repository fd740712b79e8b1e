import { type Entry, type ReplicaId, type Roster, rosterRejectionReason } from "@lockstep/core"
import type { Execution } from "../../protocol/stuck.ts"
import { STATE_MACHINE_ENTRIES } from "./entries.ts"
import { type Verdicts, VerdictTally } from "./verdict-tally.ts"

/** The replicated state from which a reader starts. */
export interface ReadAheadStart {
  readonly seq: number
  readonly roster: Roster
  readonly quorum: number
  /** Undefined at the start of the log. */
  readonly verdicts: Verdicts | undefined
}

/** Reads the log beyond a replica's position without executing it, because a verdict follows the entry that it skips. */
export class ReadAhead {
  readonly tally: VerdictTally
  readonly #start: ReadAheadStart
  readonly #voters: Set<ReplicaId>
  readonly #skipped: Array<Execution> = []
  #seq: number
  #roster: Roster

  constructor(start: ReadAheadStart) {
    this.#start = start
    this.tally = new VerdictTally(start.verdicts)
    this.#seq = start.seq
    this.#roster = start.roster
    this.#voters = new Set(start.roster.voters)
  }

  /** The last position read. */
  get seq(): number {
    return this.#seq
  }

  get roster(): Roster {
    return this.#roster
  }

  /** Every replica that has been a voter since the start. */
  get voters(): ReadonlyArray<ReplicaId> {
    return [...this.#voters]
  }

  /** The verdicts on the entries after the start. */
  get skipped(): ReadonlyArray<Execution> {
    return this.#skipped
  }

  /** Returns false if the log has left out an entry. Ignores entries that have been read. */
  read(entries: ReadonlyArray<Entry>): boolean {
    for (const entry of entries) {
      if (entry.seq > this.#seq + 1) return false
      if (entry.seq <= this.#seq) continue
      this.#seq = entry.seq
      if (!entry.source.startsWith("client.")) this.#read(entry)
    }
    return true
  }

  #read(entry: Entry): void {
    const envelope = STATE_MACHINE_ENTRIES.read(entry)
    if (envelope?._tag === "Reconfiguration") return this.#reconfigure(envelope.roster, entry.source)
    if (envelope?._tag !== "Stuck" && envelope?._tag !== "Finished" && envelope?._tag !== "Skip") return
    const skipped = this.tally.read(envelope, entry.seq, this.#roster)
    if (skipped !== undefined && skipped.seq > this.#start.seq) this.#skipped.push(skipped)
  }

  #reconfigure(next: Roster, source: string): void {
    const stated = { source, current: this.#roster, quorum: this.#start.quorum }
    if (rosterRejectionReason(next, stated) !== undefined) return
    this.#roster = next
    for (const voter of next.voters) this.#voters.add(voter)
    this.tally.reconfigured(next)
  }
}
