import type { Entry } from "@lockstep/core"
import type { LogLeader } from "./stream.ts"

/** Identifies an entry across the copies of a log. All copies store the timestamp that the leader chose. */
export type EntryStamp = Pick<Entry, "seq" | "timeNs">

/** Followers wait at least 4 s before they elect another leader. The servers' clocks may differ by 1 s. */
const ELECTION_NS_MIN = 3_000_000_000n

/**
 * Holds a consumer's entries back wherever its copy of the log may part from the leader's.
 *
 * Servers that have lost acknowledged entries can elect a leader with a shorter log. An intact follower then
 * keeps its old entries, skips the leader's entries at those positions, and stores the later ones. Its
 * consumers see no gap. So the leader must confirm the last entry before the reader goes past the history that
 * it attached with, and before it goes past a pause in which an election fits. The entries' timestamps or the
 * reader's own clock may show that pause.
 *
 * Acknowledged writes do not depend on these clocks. A reader that passes unnoticed keeps its whole history, and its
 * hash chain never matches that of a reader of the leader's copy. The gate makes it halt instead.
 */
export class LeaderGate {
  #leader: LogLeader | undefined
  /** The end of the reader's history, until a leader has confirmed it. */
  #unconfirmedSeq: number
  /** Whether an entry of an earlier leader has passed that the current leader did not have. */
  #isAhead = false
  #hasPaused = false
  #last: EntryStamp | undefined
  /** The latest time at which `#leader` is known to have led. */
  #ledAtNs: bigint
  #held: Array<Entry> = []

  /** `host` is the consumer's server. `executedSeq` is the end of the reader's history, or 0 if it has none. */
  constructor(host: string | undefined, leader: LogLeader | undefined, executedSeq: number) {
    this.#leader = leader
    this.#ledAtNs = leader?.ledAtNs ?? 0n
    this.#unconfirmedSeq = executedSeq === 0 || leader?.server === host ? Infinity : executedSeq
  }

  get heldCount(): number {
    return this.#held.length
  }

  /** Whether the leader should be asked now. */
  get isDue(): boolean {
    return this.#held.length > 0 || this.#isAhead || this.#isAtUnconfirmed
  }

  get #isAtUnconfirmed(): boolean {
    return (this.#last?.seq ?? 0) >= this.#unconfirmedSeq
  }

  /** Records that no entry has arrived for a while. A server from a disk snapshot may have an old clock too. */
  notePause(): void {
    this.#hasPaused = true
  }

  /** Returns true if the reader may have the entry now. Otherwise the gate keeps it until `confirm`. */
  admit(entry: Entry): boolean {
    const { seq, timeNs } = entry
    const isNew = seq > (this.#leader?.lastSeq ?? 0)
    const followsPause =
      isNew &&
      this.#last !== undefined &&
      (this.#isAhead || this.#hasPaused || timeNs - this.#ledAtNs > ELECTION_NS_MIN)
    if (this.#held.length > 0 || this.#isAtUnconfirmed || followsPause) {
      this.#held.push(entry)
      return false
    }
    this.#last = { seq, timeNs }
    if (isNew && timeNs < (this.#leader?.sinceNs ?? 0n)) this.#isAhead = true
    if (isNew && timeNs > this.#ledAtNs) this.#ledAtNs = timeNs
    return true
  }

  /** Returns the entry that must be found in this leader's copy before `confirm`, if any. */
  entryToCompare(leader: LogLeader): EntryStamp | undefined {
    const isKnown = leader.sinceNs === this.#leader?.sinceNs && !this.#isAhead && !this.#isAtUnconfirmed
    return isKnown ? undefined : this.#last
  }

  /** Records that the leader agrees up to `compared`. Returns the held entries, which go through `admit` again. */
  confirm(leader: LogLeader, compared: EntryStamp | undefined): ReadonlyArray<Entry> {
    this.#leader = leader
    this.#ledAtNs = leader.ledAtNs
    this.#hasPaused = false
    if (compared === this.#last) this.#isAhead = false
    if ((compared?.seq ?? 0) >= this.#unconfirmedSeq) this.#unconfirmedSeq = Infinity
    return this.#held.splice(0)
  }
}
