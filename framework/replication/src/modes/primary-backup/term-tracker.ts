import {
  type ByteReader,
  type ByteWriter,
  invariant,
  rosterRejectionReason,
  type ReplicaId,
  type Roster,
} from "@lockstep/core"
import {
  rosterWithoutPreviousCodec,
  lenientBooleanCodec,
  list,
  optional,
  struct,
  uint64,
  varint,
} from "@lockstep/core/codec"
import type { PrimaryBackupRules } from "./rules.ts"
import {
  type PrimaryElectionCandidacy,
  candidacyCodec,
  type Incarnation,
  incarnationCodec,
  inSyncSetCodec,
  type LeaseRenewal,
  type TermEntry,
  type UncleanElection,
} from "./term-entry.ts"

/** Minimum number of voters in a roster: the primary alone. */
export const VOTERS_MIN = 1

/** The state of one primary's term, according to the log entries read so far. */
export interface TermState {
  /** The term number, from 1. 0 before the first election. */
  readonly term: number
  readonly primary: Incarnation | undefined
  /**
   * The sequence number of the last lease renewal that took effect in this term, or 0 if the primary has not
   * yet renewed its lease.
   */
  readonly number: number
  /**
   * The in-sync set: the replicas that keep up with the primary and may be elected. The set includes the
   * primary. Before the first election, the set contains all voters.
   */
  readonly inSync: ReadonlyArray<Incarnation>
  /** Number of in-sync backups that hold each acknowledged write. */
  readonly acknowledgements: number
  readonly committed: number
  readonly horizon: number
  /** The log timestamp before which no other primary can be elected. */
  readonly leaseEndNs: bigint
  /** The log can be truncated below this position. */
  readonly logBelow: number
  /**
   * The position of the last record that the primary had when it was elected. All replicas must adopt the
   * primary's records up to this position.
   */
  readonly start: number
  /** Upper bound on the number of acknowledged records lost in the failover that started this term. */
  readonly lossWindow: number
}

/** The effect of a log entry on the term state. */
type TermChange = "elected" | "renewed" | "candidacy" | "membership" | "nothing"

/**
 * How long an election waits for more candidates after the first replica has stood for election. Applies only
 * to asynchronous replication. Measured by the log's timestamps.
 */
const GRACE_NS = 200_000_000n

/**
 * Codec for the state of the `TermTracker` as stored in a checkpoint header. The lease duration is encoded
 * separately, directly after this state.
 */
const savedState = struct({
  roster: rosterWithoutPreviousCodec,
  current: struct({
    term: varint,
    primary: optional(incarnationCodec, lenientBooleanCodec),
    number: varint,
    inSync: inSyncSetCodec,
    acknowledgements: varint,
    committed: varint,
    horizon: varint,
    start: varint,
    lossWindow: varint,
    logBelow: varint,
    leaseEndNs: uint64,
  }),
  firstCandidacyNs: uint64,
  candidacies: list(candidacyCodec),
})

/**
 * Derives the current primary, the in-sync set and election results from the log. It is deterministic, so all
 * readers at the same log position agree. See
 * docs/internals/decisions/0012-the-log-elects-the-primary.md.
 */
export class TermTracker {
  readonly #rules: PrimaryBackupRules
  #roster: Roster
  #current: TermState
  /** Each replica's offer to become the primary, if it made one since the primary last renewed its lease. */
  #candidacies = new Map<ReplicaId, PrimaryElectionCandidacy>()
  #firstCandidacyNs = 0n
  /**
   * The lease duration that the primary declared in the log. The value may differ from the lease duration in
   * this replica's own configuration.
   */
  #leaseNs: bigint
  /** The previous primary, if its term ended by failover and not by hand-over. */
  #failedPrimary: Incarnation | undefined

  constructor(rules: PrimaryBackupRules, roster: Roster) {
    this.#rules = rules
    this.#roster = roster
    this.#leaseNs = BigInt(rules.leaseMs) * 1_000_000n
    this.#current = {
      term: 0,
      primary: undefined,
      number: 0,
      inSync: roster.voters.map((replica) => ({ replica, incarnation: ANY_INCARNATION })),
      acknowledgements: this.#acknowledgements(roster.voters.length),
      committed: 0,
      horizon: 0,
      leaseEndNs: 0n,
      logBelow: 0,
      start: 0,
      lossWindow: 0,
    }
  }

  get current(): TermState {
    return this.#current
  }

  get roster(): Roster {
    return this.#roster
  }

  /** The lease that the primary has declared last. Long calls make it longer than the configured one. */
  get leaseMs(): number {
    return Number(this.#leaseNs / 1_000_000n)
  }

  /** Whether all in-sync replicas stand for election, and none of them holds all committed records. */
  get lacksEligibleCandidate(): boolean {
    const { inSync, committed } = this.#current
    const behind = this.candidacies.filter(({ position }) => position < committed)
    return this.#rules.replication !== "asynchronous" && behind.length > 0 && behind.length === inSync.length
  }

  /** The candidacies that count in the current election. */
  get candidacies(): ReadonlyArray<PrimaryElectionCandidacy> {
    return this.#current.inSync.flatMap(({ replica }) => this.#candidacies.get(replica) ?? [])
  }

  /** Whether the log shows that the given replica process is standing in the current election. */
  isCandidate(identity: Incarnation): boolean {
    const candidacy = this.#candidacies.get(identity.replica)
    return candidacy !== undefined && isSameIncarnation(candidacy.candidate, identity)
  }

  /** Whether this incarnation is in the current in-sync set. */
  isInSync(identity: Incarnation): boolean {
    return this.#current.inSync.some((other) => isSameIncarnation(other, identity))
  }

  /**
   * Whether `identity` is the previous primary and was replaced by a failover. The current primary can drop
   * that replica from the in-sync set without waiting for a timeout.
   */
  isFailedPrimary(identity: Incarnation): boolean {
    return this.#failedPrimary !== undefined && isSameIncarnation(identity, this.#failedPrimary)
  }

  /**
   * Returns how many backups must persist a write. `inSync` is the number of in-sync replicas, including the
   * primary.
   */
  acknowledgementsFor(inSync: number): number {
    return this.#acknowledgements(inSync)
  }

  /**
   * Applies a log entry to the term state, and returns the entry's effect. `timeNs` is the entry's log
   * timestamp. Returns undefined for a rejected roster change, and for an entry that is unrelated to leases,
   * elections and membership.
   */
  apply(entry: TermEntry, source: string, timeNs: bigint): TermChange | undefined {
    switch (entry._tag) {
      case "Renewal":
        return this.renew(entry, timeNs)
      case "Candidacy":
        return this.candidacy(entry, timeNs)
      case "UncleanElection":
        return this.#nominate(entry, timeNs)
      case "Reconfiguration": {
        const change = this.reconfigure(entry.roster, source, timeNs)
        return change === "nothing" ? undefined : change
      }
      default:
        return undefined
    }
  }

  renew(renewal: LeaseRenewal, timeNs: bigint): TermChange {
    const current = this.#current
    const { primary, term, number, inSync } = renewal
    const isPrimary =
      current.primary !== undefined && isSameIncarnation(current.primary, primary) && term === current.term
    if (!isPrimary || number <= current.number || !this.#isValid(renewal)) return "nothing"
    this.#candidacies.clear()
    this.#leaseNs = BigInt(renewal.leaseMs) * 1_000_000n
    this.#current = {
      ...current,
      number,
      inSync,
      acknowledgements: renewal.acknowledgements,
      committed: Math.max(current.committed, renewal.committed),
      horizon: Math.max(current.horizon, renewal.horizon),
      leaseEndNs: timeNs + this.#leaseNs,
      logBelow: Math.max(current.logBelow, renewal.logBelow),
    }
    const successor = inSync.find(({ replica }) => replica === renewal.successor)
    if (successor === undefined || isSameIncarnation(successor, primary)) return "renewed"
    this.#startTerm(successor, {
      heirs: [successor, primary],
      position: renewal.committed,
      timeNs,
      lossWindow: 0,
    })
    return "elected"
  }

  /**
   * Initialises the state from a lease renewal, for a reader that has not seen the earlier log entries. This
   * works because each renewal carries the full state of its term.
   */
  startAt(renewal: LeaseRenewal, timeNs: bigint): void {
    const { primary, term, number } = renewal
    invariant(term >= this.#current.term, "a reader never returns to an earlier term")
    this.#current = {
      ...this.#current,
      primary,
      term,
      number: number - 1,
      committed: 0,
      horizon: 0,
      logBelow: 0,
    }
    this.renew(renewal, timeNs)
  }

  candidacy(candidacy: PrimaryElectionCandidacy, timeNs: bigint): TermChange {
    this.#clampDeadlines(timeNs)
    const { candidate } = candidacy
    const isNamed = this.#current.inSync.some(({ replica }) => replica === candidate.replica)
    if (!this.#isElectionOpen(candidacy, timeNs) || !isNamed) return "nothing"
    if (this.#candidacies.size === 0) this.#firstCandidacyNs = timeNs
    this.#candidacies.set(candidate.replica, candidacy)
    return this.#elect(timeNs) ? "elected" : "candidacy"
  }

  /** Applies an operator's roster change. */
  reconfigure(next: Roster, source: string, timeNs: bigint): TermChange {
    if (rosterRejectionReason(next, { source, current: this.#roster, quorum: VOTERS_MIN }) !== undefined)
      return "nothing"
    this.#roster = next
    this.#clampDeadlines(timeNs)
    const { inSync, term, leaseEndNs } = this.#current
    // a live primary drops removed replicas from the in-sync set itself, once they are not needed
    if (term > 0 && timeNs < leaseEndNs) return "membership"
    const staying =
      term === 0
        ? next.voters.map((replica) => ({ replica, incarnation: ANY_INCARNATION }))
        : inSync.filter(({ replica }) => next.voters.includes(replica))
    // no other replica is electable, so keep the removed ones: they may return
    if (staying.length === 0) return "membership"
    // a removed replica may be one that holds acknowledged writes, so an election needs as many candidates as
    // before
    const left = inSync.length - staying.length
    const acknowledgements =
      term === 0 ? this.#acknowledgements(staying.length) : Math.max(0, this.#current.acknowledgements - left)
    this.#current = { ...this.#current, inSync: staying, acknowledgements }
    // all remaining replicas may already be candidates
    return this.#elect(timeNs) ? "elected" : "membership"
  }

  encode(writer: ByteWriter): void {
    savedState.write(writer, {
      roster: this.#roster,
      current: this.#current,
      firstCandidacyNs: this.#firstCandidacyNs,
      candidacies: [...this.#candidacies.values()],
    })
    writer.uint64(this.#leaseNs)
  }

  /** Restores the state written by `encode()`. Throws `Malformed` if the bytes are invalid. */
  restore(reader: ByteReader): void {
    const saved = savedState.read(reader)
    this.#roster = saved.roster
    this.#current = saved.current
    this.#firstCandidacyNs = saved.firstCandidacyNs
    this.#candidacies = new Map(
      saved.candidacies.map((each) => [each.candidate.replica, { _tag: "Candidacy", ...each }]),
    )
    if (reader.remaining > 0) this.#leaseNs = reader.uint64() // absent in checkpoints of older versions of Lockstep
  }

  /** The candidate must still stand, because only its own candidacy can name a position that is on its disk. */
  #nominate(election: UncleanElection, timeNs: bigint): TermChange {
    this.#clampDeadlines(timeNs)
    if (this.#rules.replication !== "asynchronous" || !this.#isElectionOpen(election, timeNs))
      return "nothing"
    this.#candidacies.clear()
    this.#current = { ...this.#current, inSync: [election.candidate] }
    return "membership"
  }

  /** Whether the lease has ended, and no renewal or election has followed the renewal that an entry names. */
  #isElectionOpen(
    { term, after }: Pick<PrimaryElectionCandidacy, "term" | "after">,
    timeNs: bigint,
  ): boolean {
    const current = this.#current
    return term === current.term + 1 && after === current.number && timeNs >= current.leaseEndNs
  }

  /**
   * Handles a backward jump of the log's timestamps. Restarts the primary's lease, and the election's wait
   * for more candidates, at `timeNs`. Without this correction, no election could happen until the timestamps
   * had caught up again.
   */
  #clampDeadlines(timeNs: bigint): void {
    const latestNs = timeNs + this.#leaseNs
    if (this.#current.leaseEndNs > latestNs) this.#current = { ...this.#current, leaseEndNs: latestNs }
    if (this.#firstCandidacyNs > timeNs) this.#firstCandidacyNs = timeNs
  }

  /**
   * Starts a new term if enough replicas have stood for election to determine a winner. Returns true if a new
   * term started.
   */
  #elect(timeNs: bigint): boolean {
    const winner = this.#winner(timeNs)
    if (winner === undefined) return false
    const { lastTerm, position } = winner
    const { term, primary, horizon, committed, leaseEndNs } = this.#current
    invariant(term === 0 || timeNs >= leaseEndNs, "no election ends during a primary's lease")
    const heirs = this.candidacies
      .filter((other) => other.lastTerm === lastTerm && other.position === position)
      .map((other) => other.candidate)
    const isLossy = this.#rules.replication === "asynchronous"
    invariant(isLossy || position >= committed, "only an asynchronous election loses committed records")
    const lossWindow = isLossy ? Math.max(0, horizon - position) : 0
    this.#startTerm(winner.candidate, { heirs, position, timeNs, lossWindow })
    this.#failedPrimary = primary
    return true
  }

  /**
   * Returns the candidacy that wins the election, or undefined if there is no winner yet.
   *
   * Let s be the number of in-sync replicas, and k the number of backups that must persist a write. Each
   * acknowledged write is then on k + 1 replicas, so any s − k candidates include one that has the write. The
   * most up-to-date of these candidates has all acknowledged writes, and wins.
   *
   * A candidate that has restarted since it joined the in-sync set may have lost data. It is eligible only
   * once all s replicas are candidates.
   */
  #winner(timeNs: bigint): PrimaryElectionCandidacy | undefined {
    const { inSync, acknowledgements, committed } = this.#current
    const { candidacies } = this
    const allAreCandidates = candidacies.length === inSync.length
    const eligible = allAreCandidates
      ? candidacies
      : candidacies.filter(({ candidate }) => this.isInSync(candidate))
    const isLossy = this.#rules.replication === "asynchronous"
    const needed = isLossy ? 1 : Math.max(1, inSync.length - acknowledgements)
    if (!allAreCandidates && eligible.length < needed) return undefined
    if (isLossy && !allAreCandidates && timeNs - this.#firstCandidacyNs < GRACE_NS) return undefined
    const [first, ...others] = eligible
    if (first === undefined) return undefined
    const best = others.reduce((a, b) => (isFurther(b, a) ? b : a), first)
    // if even the best candidate is missing acknowledged writes, data is lost and an operator must intervene
    return isLossy || best.position >= committed ? best : undefined
  }

  #startTerm(
    primary: Incarnation,
    found: {
      /** The replicas known to have the same history as the new primary. */
      readonly heirs: ReadonlyArray<Incarnation>
      readonly position: number
      readonly timeNs: bigint
      readonly lossWindow: number
    },
  ): void {
    const current = this.#current
    const { heirs, position, timeNs, lossWindow } = found
    invariant(
      current.inSync.some(({ replica }) => replica === primary.replica),
      "a new primary comes from the in-sync set",
    )
    // Replicas that did not stand may also hold acknowledged writes, and another disk may fail now. They stay
    // in the in-sync set until the new primary drops them. Dead incarnations stay too, so that the next
    // election needs as many candidates as this one.
    const areAll = current.acknowledgements >= current.inSync.length - 1
    const areAsMany =
      this.#rules.replication !== "asynchronous" &&
      current.acknowledgements === this.#acknowledgements(current.inSync.length)
    const others =
      areAll || areAsMany ? current.inSync.filter(({ incarnation }) => incarnation !== ANY_INCARNATION) : []
    const inSync = [primary]
    for (const identity of [...heirs, ...others])
      if (!inSync.some(({ replica }) => replica === identity.replica)) inSync.push(identity)
    this.#candidacies.clear()
    this.#leaseNs = BigInt(this.#rules.leaseMs) * 1_000_000n
    this.#failedPrimary = undefined
    this.#current = {
      term: current.term + 1,
      primary,
      number: 0,
      inSync,
      acknowledgements: this.#acknowledgements(inSync.length),
      committed: Math.min(current.committed, position),
      horizon: position,
      leaseEndNs: timeNs + this.#leaseNs,
      logBelow: current.logBelow,
      start: position,
      lossWindow,
    }
  }

  /**
   * Whether a lease renewal is valid. Its in-sync set must contain the primary and no duplicates. Its
   * required number of acknowledgements must match the number that the mode's options prescribe for a set of
   * that size.
   */
  #isValid({ primary, inSync, acknowledgements }: LeaseRenewal): boolean {
    const names = new Set(inSync.map(({ replica }) => replica))
    return (
      names.size === inSync.length &&
      inSync.some((identity) => isSameIncarnation(identity, primary)) &&
      acknowledgements === this.#acknowledgements(inSync.length)
    )
  }

  #acknowledgements(inSync: number): number {
    const { acknowledgements: k, below } = this.#rules
    return below === "refuse" ? k : Math.min(k, Math.max(0, inSync - 1))
  }
}

export function isSameIncarnation(a: Incarnation, b: Incarnation): boolean {
  return a.replica === b.replica && (a.incarnation === b.incarnation || a.incarnation === ANY_INCARNATION)
}

/**
 * Wildcard that matches every incarnation. Used before the first election, when no incarnation is known yet.
 */
const ANY_INCARNATION = ""

function isFurther(a: PrimaryElectionCandidacy, b: PrimaryElectionCandidacy): boolean {
  return a.lastTerm > b.lastTerm || (a.lastTerm === b.lastTerm && a.position > b.position)
}
