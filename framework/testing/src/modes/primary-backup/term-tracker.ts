import { ByteReader, ByteWriter, OPERATOR_SOURCE, type Roster, unlessMalformed } from "@lockstep/core"
import {
  type PrimaryElectionCandidacy,
  type Incarnation,
  type LeaseRenewal,
  type PrimaryBackupRules,
  primaryBackupRulesOf,
  type TermState,
  TermTracker,
  PRIMARY_BACKUP_ENTRIES,
} from "@lockstep/replication"
import type { SimulatedLog } from "../../cluster/log.ts"
import { modeOptionsOf, type PrimaryBackupSetting } from "./scenario.ts"

/**
 * Describes which replicas must store a write: the in-sync replicas, and the number of acknowledgements that
 * a write needs. Also lists all voters, because any voter may soon join the in-sync set.
 */
export type WriteQuorum = Pick<TermState, "inSync" | "acknowledgements"> & Pick<Roster, "voters">

/**
 * Tracks the current primary and the in-sync replicas. Considers both the entries in the log and the entries
 * that were sent but have not reached the log yet. The simulator uses this information to decide which faults
 * the group can tolerate.
 */
export class TermObserver {
  /** Number of primaries that took over from an unresponsive primary. */
  failovers = 0
  /** Number of planned hand-overs, in which a primary passed its role to a successor. */
  handovers = 0
  /** The terms for which an operator's unclean election has taken effect. */
  readonly uncleanTerms = new Set<number>()
  readonly #log: SimulatedLog
  readonly #rules: PrimaryBackupRules
  readonly #terms: TermTracker
  #read = 0
  #timeNs = 0n
  /** Lease renewals that a primary has sent and that may still be appended to the log. */
  #pendingRenewals: Array<LeaseRenewal> = []
  /**
   * The requests to become primary that replicas have sent during the current term, whether or not these
   * requests have reached the log.
   */
  #candidacies: Array<PrimaryElectionCandidacy> = []
  /** Rosters that operators have sent, whether or not they have reached the log. */
  readonly #rosters: () => ReadonlyArray<Roster>
  /**
   * The in-sync replicas and the required number of acknowledgements, as a primary last wrote them to the log
   * when renewing its lease. After an election, this value stays in use until the new primary renews its
   * lease. The election itself does not reveal which replicas store which writes.
   */
  #lastAnnounced: Pick<TermState, "inSync" | "acknowledgements"> | undefined

  constructor(options: {
    readonly log: SimulatedLog
    readonly setting: PrimaryBackupSetting
    readonly genesis: Roster
    readonly rosters: () => ReadonlyArray<Roster>
  }) {
    this.#log = options.log
    this.#rosters = options.rosters
    this.#rules = primaryBackupRulesOf(modeOptionsOf(options.setting))
    this.#terms = new TermTracker(this.#rules, options.genesis)
  }

  get term(): number {
    this.#catchUp()
    return this.#terms.current.term
  }

  get primary(): Incarnation | undefined {
    this.#catchUp()
    return this.#terms.current.primary
  }

  /**
   * Every write quorum that may be in effect. The first item is the quorum according to the log. Replicas and
   * operators may also have sent entries that have not reached the log yet. The other items are the quorums
   * that those entries could produce, such as the next primary's quorum during a hand-over.
   */
  get quorums(): ReadonlyArray<WriteQuorum> {
    this.#catchUp()
    return this.#withRosters(this.#terms)
      .flatMap((terms) => this.#withPendingEntries(terms))
      .flatMap((terms) => this.#withRosters(terms))
      .map(({ current, roster: { voters } }) => {
        const { inSync, acknowledgements } = current.number > 0 ? current : (this.#lastAnnounced ?? current)
        return { inSync, acknowledgements, voters }
      })
  }

  /** Records an entry that a replica has sent to the log. */
  said(bytes: Uint8Array): void {
    const envelope = unlessMalformed(() => PRIMARY_BACKUP_ENTRIES.decode(bytes))
    if (envelope?._tag === "Renewal") this.#pendingRenewals.push(envelope)
    else if (envelope?._tag === "Candidacy") this.#candidacies.push(envelope)
  }

  /**
   * Returns the states that the group's leadership (primary, lease and in-sync replicas) could be in next.
   * The first item is the unchanged state `now`. One item follows for each lease renewal that has been sent
   * but is not in the log yet. The last item assumes that the pending requests to become primary reach the
   * log.
   */
  #withPendingEntries(now: TermTracker): ReadonlyArray<TermTracker> {
    return [
      now,
      ...this.#pendingRenewals.map((renewal) => this.#afterRenewal(renewal, now)),
      this.#afterCandidacies(now),
    ]
  }

  /**
   * Returns a copy of the leadership state `now` (primary, lease and in-sync replicas), updated as if the
   * lease renewal `renewal` were the next entry in the log.
   */
  #afterRenewal(renewal: LeaseRenewal, now: TermTracker): TermTracker {
    const terms = this.#copy(now)
    terms.renew(renewal, this.#timeNs)
    return terms
  }

  /**
   * Returns a copy of the leadership state `now` (primary, lease and in-sync replicas), updated with the
   * pending requests to become primary. Assumes that those requests reach the log just as the current lease
   * expires.
   */
  #afterCandidacies(now: TermTracker): TermTracker {
    const terms = this.#copy(now)
    for (const candidacy of this.#candidacies) terms.candidacy(candidacy, terms.current.leaseEndNs)
    return terms
  }

  /**
   * Returns the states that the group's leadership (primary, lease and in-sync replicas) could be in after a
   * pending membership change. The first item is the unchanged state `now`. One item follows for each
   * proposed roster that is not in the log yet. Each of those items assumes that its roster reaches the log
   * just as the primary's lease expires.
   */
  #withRosters(now: TermTracker): ReadonlyArray<TermTracker> {
    const stated = this.#rosters().filter(({ epoch }) => epoch > this.#terms.roster.epoch)
    const restated = stated.map((roster) => {
      const terms = this.#copy(now)
      terms.reconfigure(roster, OPERATOR_SOURCE, terms.current.leaseEndNs)
      return terms
    })
    return [now, ...restated]
  }

  #copy(now: TermTracker): TermTracker {
    const writer = new ByteWriter()
    now.encode(writer)
    const terms = new TermTracker(this.#rules, now.roster)
    terms.restore(new ByteReader(writer.take()))
    return terms
  }

  #catchUp(): void {
    const entries = this.#log.entries()
    for (; this.#read < entries.length; this.#read++) {
      const entry = entries[this.#read]
      if (entry === undefined) continue
      this.#timeNs = entry.timeNs
      const envelope = unlessMalformed(() => PRIMARY_BACKUP_ENTRIES.decode(entry.payload))
      const { term } = this.#terms.current
      if (envelope === undefined) continue
      const change = this.#terms.apply(envelope, entry.source, this.#timeNs)
      if (this.#terms.current.number > 0) this.#lastAnnounced = this.#terms.current
      if (envelope._tag === "UncleanElection" && change !== "nothing") this.uncleanTerms.add(envelope.term)
      if (change !== "elected") continue
      if (envelope._tag === "Renewal") this.handovers++
      else if (term > 0) this.failovers++
    }
    const { term, number } = this.#terms.current
    this.#pendingRenewals = this.#pendingRenewals.filter((said) => said.term === term && said.number > number)
    this.#candidacies = this.#candidacies.filter((candidacy) => candidacy.term > term)
  }
}
