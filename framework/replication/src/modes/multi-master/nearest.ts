import { NoQuorum, type ReplicaId, type Roster } from "@lockstep/core"
import { RosterNews } from "../../client/roster-news.ts"
import type { Reply } from "./request.ts"
import type { Place } from "./sent.ts"

/**
 * Interval between `Locate` rounds: `LOCATE_MS` while no replica is selected, `SUSPECT_MS` while the selected
 * one is unresponsive.
 */
const LOCATE_MS = 100
const DOUBT_MS = 250
/** A client sends `Locate` again after being idle, or after using a remote replica, for this long. */
const STALE_MS = 3000
/** After this many `Locate` rounds without a reply, the roster may be outdated and is read again. */
const FRUITLESS = 5
/**
 * Remote replicas are eligible from this `Locate` round onwards, which gives a local replica time to reply
 * first.
 */
const PATIENCE = 2

/**
 * Selects the replica that a client sends to, and keeps it until it becomes unreachable. Prefers a _local_
 * replica, one connected to the same NATS server as the client, because a partition between sites cannot
 * separate the two. Otherwise the first replica to reply wins.
 */
export class Nearest {
  /** The NATS server that the client is connected to. */
  server = ""
  /** The NATS server that each replica last reported. */
  readonly #servers = new Map<ReplicaId, string>()
  readonly #rosterNews = new RosterNews()
  #roster: Roster
  #place: Place | undefined
  #askAtMs = Number.NEGATIVE_INFINITY
  /** Time of the first `Locate` round since the selected replica last replied. */
  #doubtedAtMs: number | undefined
  #asked = 0
  #heardAtMs = 0
  /** A local replica that replied while a remote one was selected. */
  #local: { readonly place: Place; readonly heardAtMs: number } | undefined
  #lookAtMs = 0
  /** Number of `Locate` rounds left before remote replicas become eligible. */
  #patience = PATIENCE

  constructor(roster: Roster) {
    this.#roster = roster
  }

  get place(): Place | undefined {
    return this.#place
  }

  get voters(): ReadonlyArray<ReplicaId> {
    return this.#roster.voters
  }

  /** Adopts the roster if its epoch is newer, and returns whether it did. */
  adopt(roster: Roster): boolean {
    if (roster.epoch <= this.#roster.epoch) return false
    this.#roster = roster
    this.#rosterNews.confirmed()
    this.#local = undefined
    if (this.#place !== undefined && !roster.voters.includes(this.#place.replica)) this.leave()
    return true
  }

  /** Whether to read the roster again now; backs off while it stays the same. */
  isRosterDue(nowMs: number): boolean {
    return this.#rosterNews.heard(nowMs)
  }

  /**
   * Switches to a local replica if one was found, and drops a stale selection. Call only while nothing is in
   * flight, so that a switch cannot reorder calls.
   */
  reconsider(nowMs: number): void {
    if (this.#local !== undefined) this.#choose(this.#local.place, this.#local.heardAtMs)
    if (this.#place === undefined || nowMs < this.#heardAtMs + STALE_MS) return
    // the replica may be down, and a command sent to it could end with an unknown outcome
    if (this.#isLocal(this.#place.replica)) this.#patience = PATIENCE
    this.leave()
  }

  /**
   * Whether to check now for a local replica. True at most once per `STALE_MS`, while a remote replica is
   * selected.
   */
  looksForLocal(nowMs: number): boolean {
    if (this.#place === undefined || nowMs < this.#lookAtMs) return false
    this.#lookAtMs = nowMs + STALE_MS
    return !this.#isLocal(this.#place.replica)
  }

  /** Clears the selection, and allows a `Locate` round immediately. */
  leave(): void {
    this.#place = this.#doubtedAtMs = undefined
    this.#askAtMs = Number.NEGATIVE_INFINITY
  }

  /**
   * Returns the voters to send `Locate` to, and whether to read the roster again. Returns undefined if the
   * last round was too recent.
   */
  ask(
    nowMs: number,
  ): { readonly voters: ReadonlyArray<ReplicaId>; readonly needsRoster: boolean } | undefined {
    if (nowMs < this.#askAtMs) return undefined
    this.#askAtMs = nowMs + (this.#place === undefined ? LOCATE_MS : DOUBT_MS)
    if (this.#place !== undefined) this.#doubtedAtMs ??= nowMs
    if (this.#patience > 0) this.#patience--
    const needsRoster = ++this.#asked > FRUITLESS && this.isRosterDue(nowMs)
    return { voters: this.voters, needsRoster }
  }

  /** Updates the selection from a reply. Returns whether a different replica or incarnation was selected. */
  hear(replica: ReplicaId, reply: Reply, nowMs: number): boolean {
    if (reply._tag === "Unavailable") {
      if (this.#local?.place.replica === replica) this.#local = undefined
      if (this.#place?.replica === replica) this.leave()
      return false
    }
    const { run } = reply
    this.#asked = 0
    if (!this.voters.includes(replica)) return false
    if (reply._tag === "Here") this.#servers.set(replica, reply.server)
    const before = this.#place
    if (this.#patience > 0 && !this.#isLocal(replica)) return false
    if (before !== undefined && this.#isLocal(replica) && !this.#isLocal(before.replica))
      this.#local = { place: { replica, run }, heardAtMs: nowMs }
    if (before === undefined || before.replica === replica) this.#heardAtMs = nowMs
    if (before?.replica === replica) this.#doubtedAtMs = undefined
    const isGone = this.#doubtedAtMs !== undefined && nowMs >= this.#doubtedAtMs + DOUBT_MS
    if (before !== undefined && before.replica !== replica && !isGone) return false
    if (before?.replica === replica && before.run === run) return false
    this.#choose({ replica, run }, nowMs)
    return true
  }

  #choose(place: Place, heardAtMs: number): void {
    this.#place = place
    this.#heardAtMs = heardAtMs
    this.#lookAtMs = heardAtMs + STALE_MS
    this.#doubtedAtMs = this.#local = undefined
    this.#patience = 0
  }

  #isLocal(replica: ReplicaId): boolean {
    return this.#servers.get(replica) === this.server
  }

  /** Creates the error for commands that no replica accepted before the deadline. They were not executed. */
  unreachable(): NoQuorum {
    const [missing, detail] = [this.voters, "No replica replied before the deadline."]
    return new NoQuorum({ needed: 1, testimonies: [], missing, command: undefined, seq: undefined, detail })
  }
}
