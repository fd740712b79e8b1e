import { NoQuorum, type ReplicaId, type Roster } from "@lockstep/core"
import { RosterNews } from "../../client/roster-news.ts"
import type { Reply } from "./request.ts"

/**
 * Interval between `Locate` rounds: `LOCATE_MS` while no primary is known, `SUSPECT_MS` while the known one
 * may only be slow.
 */
const LOCATE_MS = 100
const DOUBT_MS = 250
/** After this many `Locate` rounds without a new primary, the roster may be outdated and is read again. */
const FRUITLESS = 5

/** Tracks a client's view of the current term and primary. */
export class Locator {
  readonly #rosterNews = new RosterNews()
  #voters: ReadonlyArray<ReplicaId>
  #rosterEpoch: number
  #term = 0
  #primary: ReplicaId | undefined
  #askAtMs = Number.NEGATIVE_INFINITY
  #asked = 0
  #turn = 0

  constructor(roster: Roster) {
    this.#voters = roster.voters
    this.#rosterEpoch = roster.epoch
  }

  get term(): number {
    return this.#term
  }

  get primary(): ReplicaId | undefined {
    return this.#primary
  }

  get voters(): ReadonlyArray<ReplicaId> {
    return this.#voters
  }

  /** Adopts the roster if its epoch is newer, and returns whether it did. */
  adopt({ voters, epoch }: Roster): boolean {
    if (epoch <= this.#rosterEpoch) return false
    this.#voters = voters
    this.#rosterEpoch = epoch
    this.#rosterNews.confirmed()
    return true
  }

  isTime(nowMs: number): boolean {
    return nowMs >= this.#askAtMs
  }

  /** Returns the voters to send `Locate` to, and whether to read the roster again. */
  ask(nowMs: number): { readonly voters: ReadonlyArray<ReplicaId>; readonly needsRoster: boolean } {
    this.#askAtMs = nowMs + (this.#primary === undefined ? LOCATE_MS : DOUBT_MS)
    const needsRoster = ++this.#asked > FRUITLESS && this.#rosterNews.heard(nowMs)
    return { voters: this.#voters, needsRoster }
  }

  /** Creates the error for commands that no primary accepted before the deadline. They were not executed. */
  unreachable(): NoQuorum {
    const [missing, detail] = [this.#voters, "No primary replied before the deadline."]
    return new NoQuorum({ needed: 1, testimonies: [], missing, command: undefined, seq: undefined, detail })
  }

  /**
   * Updates the primary from a reply, and returns whether it changed. A backup's reply to a bounded-staleness
   * query does not identify the primary.
   */
  learn(reply: Reply, from: ReplicaId): boolean {
    const isBackups = reply._tag === "Stale" || (this.#primary !== undefined && from !== this.#primary)
    const primary = reply._tag === "Elsewhere" ? reply.primary : isBackups ? undefined : from
    if (primary === undefined || reply.term < this.#term) return false
    if (reply.term === this.#term && this.#primary !== undefined) return false
    this.#term = reply.term
    this.#primary = primary
    this.#asked = 0
    return true
  }

  /** Returns the next backup in round-robin order, or the primary if there are no backups. */
  anyBackup(primary: ReplicaId): ReplicaId {
    const backups = this.#voters.filter((voter) => voter !== primary)
    return backups[this.#turn++ % Math.max(1, backups.length)] ?? primary
  }
}
