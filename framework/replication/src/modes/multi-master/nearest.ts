import { NoQuorum, type ReplicaId, type Roster } from "@lockstep/core"
import { RosterNews } from "../../client/roster-news.ts"
import type { Reply } from "./request.ts"
import type { Place } from "./sent.ts"

/** Everybody is asked who is there, so often where nobody is known, and so often where the known one is silent, milliseconds. */
const LOCATE_MS = 100
const DOUBT_MS = 250
/** A client that was idle for so long, or has asked a remote replica for so long, asks anew who is there, milliseconds. */
const STALE_MS = 3000
/** After so many questions nobody who is known may be in the group any more. */
const FRUITLESS = 5
/** Where a local replica may be there, remote ones count from this question on. */
const PATIENCE = 2

/**
 * The replica that a client asks, until it is gone. A _local_ one, which is connected to the client's server, goes before others: no cut between sites
 * parts the two. Among equals it is the one that answered first.
 */
export class Nearest {
  /** The one that the client is connected to. */
  server = ""
  /** Those of replicas, as they said last. */
  readonly #servers = new Map<ReplicaId, string>()
  readonly #rosterNews = new RosterNews()
  #roster: Roster
  #place: Place | undefined
  #askAtMs = Number.NEGATIVE_INFINITY
  /** Since when somebody was asked who is there, and the one that is asked otherwise has said nothing. */
  #doubtedAtMs: number | undefined
  #asked = 0
  #heardAtMs = 0
  /** A local replica that was heard while a remote one is asked. */
  #local: { readonly place: Place; readonly heardAtMs: number } | undefined
  #lookAtMs = 0
  /** Remote replicas are passed over until everybody was asked so many more times. */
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

  /** Whether this is a later roster. */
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

  /** Nothing is under way, so no call overtakes another if it goes elsewhere. */
  reconsider(nowMs: number): void {
    if (this.#local !== undefined) this.#choose(this.#local.place, this.#local.heardAtMs)
    if (this.#place === undefined || nowMs < this.#heardAtMs + STALE_MS) return
    // it may be gone: what is sent to it now could be in doubt later
    if (this.#isLocal(this.#place.replica)) this.#patience = PATIENCE
    this.leave()
  }

  /** Whether to ask now if a local replica has come. */
  looksForLocal(nowMs: number): boolean {
    if (this.#place === undefined || nowMs < this.#lookAtMs) return false
    this.#lookAtMs = nowMs + STALE_MS
    return !this.#isLocal(this.#place.replica)
  }

  /** It is not to be asked any more. */
  leave(): void {
    this.#place = this.#doubtedAtMs = undefined
    this.#askAtMs = Number.NEGATIVE_INFINITY
  }

  /** Whom to ask whether they are there, and whether to look who votes; nothing where that was done just now. */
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

  /** A replica says something. Yields whether another place is asked from here on. */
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

  /** What to tell callers whose commands no replica took: nothing was executed. */
  unreachable(): NoQuorum {
    const [missing, detail] = [this.voters, "No replica answered before the deadline."]
    return new NoQuorum({ needed: 1, testimonies: [], missing, command: undefined, seq: undefined, detail })
  }
}
