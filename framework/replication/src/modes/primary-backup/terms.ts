import {
  ByteReader,
  ByteWriter,
  objectionTo,
  readRoster,
  type ReplicaId,
  type Roster,
  writeRoster,
} from "@lockstep/core"
import type { Rules } from "./rules.ts"
import {
  type Candidacy,
  type Life,
  type TermEntry,
  readCandidacy,
  readLife,
  readLives,
  type Renewal,
  writeCandidacy,
  writeLife,
} from "./term-entry.ts"

/** A roster has one voter at least: the primary. */
export const VOTERS_MIN = 1

/** One primary's time, as far as the log has been read. */
export interface Term {
  /** Counts primaries, from 1; 0 before the first. */
  readonly term: number
  readonly primary: Life | undefined
  /** Of its last renewal that took effect; 0 before the first. */
  readonly number: number
  /** Who surely holds everything that was acknowledged, the primary included; before the first, whoever votes. */
  readonly inSync: ReadonlyArray<Life>
  /** So many of the others hold what is acknowledged. */
  readonly acknowledgements: number
  readonly committed: number
  readonly horizon: number
  /** Nobody else is elected before, nanoseconds of the log's time. */
  readonly leaseEndNs: bigint
  /** The log is not needed below this position. */
  readonly logBelow: number
  /** The position that the primary had when it was elected: its history is the group's. */
  readonly start: number
  /** Acknowledged positions that may have been lost when it was elected, at most. */
  readonly lossWindow: number
}

/** What an entry changed. */
export type Change = "elected" | "renewed" | "candidacy" | "membership" | "nothing"

/** How long asynchronous replicas wait for each other's candidacies, nanoseconds of the log's time. */
const GRACE_NS = 200_000_000n

/**
 * Who is the primary, who was, and who may be the next one: all of it follows from the log, so all that have read it agree. See
 * decision 12.
 */
export class Terms {
  readonly #rules: Rules
  #roster: Roster
  #current: Term
  /** Offers since the last renewal, by replica. */
  #candidacies = new Map<ReplicaId, Candidacy>()
  #firstCandidacyNs = 0n
  /** How long the lease is: as its primary said, whose rules may be others than these. */
  #leaseNs: bigint
  /** The primary before, where it did not step down. */
  #silent: Life | undefined

  constructor(rules: Rules, roster: Roster) {
    this.#rules = rules
    this.#roster = roster
    this.#leaseNs = BigInt(rules.leaseMs) * 1_000_000n
    this.#current = {
      term: 0,
      primary: undefined,
      number: 0,
      inSync: roster.voters.map((replica) => ({ replica, incarnation: ANY })),
      acknowledgements: this.#acknowledgements(roster.voters.length),
      committed: 0,
      horizon: 0,
      leaseEndNs: 0n,
      logBelow: 0,
      start: 0,
      lossWindow: 0,
    }
  }

  get current(): Term {
    return this.#current
  }

  get roster(): Roster {
    return this.#roster
  }

  /** Whether this replica's offer counts already: it need not be repeated. */
  isCandidate(life: Life): boolean {
    const candidacy = this.#candidacies.get(life.replica)
    return candidacy !== undefined && isSame(candidacy.candidate, life)
  }

  /** Whether this is one of those who surely hold everything. */
  isInSync(life: Life): boolean {
    return this.#current.inSync.some((other) => isSame(other, life))
  }

  /** Whether it was the primary before, and was silent: the current one need not wait for it. */
  isSilent(life: Life): boolean {
    return this.#silent !== undefined && isSame(life, this.#silent)
  }

  /** k, where so many replicas are in sync. */
  acknowledgementsFor(inSync: number): number {
    return this.#acknowledgements(inSync)
  }

  /** Takes in what the log holds, with the time that it says there. Yields undefined where it is about something else, or is not for its source to say. */
  take(entry: TermEntry, source: string, timeNs: bigint): Change | undefined {
    switch (entry._tag) {
      case "Renewal":
        return this.renew(entry, timeNs)
      case "Candidacy":
        return this.candidacy(entry, timeNs)
      case "Reconfiguration": {
        const change = this.reconfigure(entry.roster, source, timeNs)
        return change === "nothing" ? undefined : change
      }
      default:
        return undefined
    }
  }

  renew(renewal: Renewal, timeNs: bigint): Change {
    const current = this.#current
    const { primary, term, number, inSync } = renewal
    const isPrimary =
      current.primary !== undefined && isSame(current.primary, primary) && term === current.term
    if (!isPrimary || number <= current.number || !this.#isSound(renewal)) return "nothing"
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
    if (successor === undefined || isSame(successor, primary)) return "renewed"
    this.#begin(successor, {
      heirs: [successor, primary],
      position: renewal.committed,
      timeNs,
      lossWindow: 0,
    })
    return "elected"
  }

  /** Begins in the middle of a log, where a primary says this. Renewals say everything whole. */
  enter(renewal: Renewal, timeNs: bigint): void {
    const { primary, term, number } = renewal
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

  candidacy(candidacy: Candidacy, timeNs: bigint): Change {
    this.#keepTime(timeNs)
    const { term, number, inSync, leaseEndNs } = this.#current
    const { candidate } = candidacy
    const isNamed = inSync.some(({ replica }) => replica === candidate.replica)
    if (candidacy.term !== term + 1 || candidacy.after !== number || timeNs < leaseEndNs || !isNamed)
      return "nothing"
    if (this.#candidacies.size === 0) this.#firstCandidacyNs = timeNs
    this.#candidacies.set(candidate.replica, candidacy)
    return this.#elect(timeNs) ? "elected" : "candidacy"
  }

  /** An operator states who votes. */
  reconfigure(next: Roster, source: string, timeNs: bigint): Change {
    if (objectionTo(next, { source, current: this.#roster, quorum: VOTERS_MIN }) !== undefined)
      return "nothing"
    this.#roster = next
    this.#keepTime(timeNs)
    const { inSync, term, leaseEndNs } = this.#current
    // a primary that is there lets those go who were removed, once nobody needs them
    if (term > 0 && timeNs < leaseEndNs) return "membership"
    const staying =
      term === 0
        ? next.voters.map((replica) => ({ replica, incarnation: ANY }))
        : inSync.filter(({ replica }) => next.voters.includes(replica))
    // nobody else may be elected: it may come back
    if (staying.length === 0) return "membership"
    // whoever goes may be one of those that hold what was acknowledged: as many must be heard as before
    const left = inSync.length - staying.length
    const acknowledgements =
      term === 0 ? this.#acknowledgements(staying.length) : Math.max(0, this.#current.acknowledgements - left)
    this.#current = { ...this.#current, inSync: staying, acknowledgements }
    // of those who stay, all may have offered themselves already
    return this.#elect(timeNs) ? "elected" : "membership"
  }

  encode(writer: ByteWriter): void {
    const current = this.#current
    writeRoster(writer, this.#roster)
    writer.varint(current.term)
    writer.byte(current.primary === undefined ? 0 : 1)
    if (current.primary !== undefined) writeLife(writer, current.primary)
    writer.varint(current.number)
    writer.varint(current.inSync.length)
    for (const life of current.inSync) writeLife(writer, life)
    for (const value of [
      current.acknowledgements,
      current.committed,
      current.horizon,
      current.start,
      current.lossWindow,
      current.logBelow,
    ])
      writer.varint(value)
    writer.uint64(current.leaseEndNs)
    writer.uint64(this.#firstCandidacyNs)
    writer.varint(this.#candidacies.size)
    for (const candidacy of this.#candidacies.values()) writeCandidacy(writer, candidacy)
    writer.uint64(this.#leaseNs)
  }

  /** Throws Malformed. */
  restore(reader: ByteReader): void {
    this.#roster = readRoster(reader)
    const term = reader.varint()
    const primary = reader.byte() === 1 ? readLife(reader) : undefined
    this.#current = {
      term,
      primary,
      number: reader.varint(),
      inSync: readLives(reader),
      acknowledgements: reader.varint(),
      committed: reader.varint(),
      horizon: reader.varint(),
      start: reader.varint(),
      lossWindow: reader.varint(),
      logBelow: reader.varint(),
      leaseEndNs: reader.uint64(),
    }
    this.#firstCandidacyNs = reader.uint64()
    this.#candidacies = new Map()
    for (let left = reader.count(); left > 0; left--) {
      const candidacy = readCandidacy(reader)
      this.#candidacies.set(candidacy.candidate.replica, candidacy)
    }
    if (reader.remaining > 0) this.#leaseNs = reader.uint64() // earlier builds did not write it
  }

  /** Where the log's clock has gone back, what it timed begins anew: else nobody could be elected before it is as late again. */
  #keepTime(timeNs: bigint): void {
    const latestNs = timeNs + this.#leaseNs
    if (this.#current.leaseEndNs > latestNs) this.#current = { ...this.#current, leaseEndNs: latestNs }
    if (this.#firstCandidacyNs > timeNs) this.#firstCandidacyNs = timeNs
  }

  /** Whether the offers suffice. */
  #elect(timeNs: bigint): boolean {
    const winner = this.#winner(timeNs)
    if (winner === undefined) return false
    const { lastTerm, position } = winner
    const { primary, horizon, inSync } = this.#current
    const heirs = inSync
      .flatMap(({ replica }) => this.#candidacies.get(replica) ?? [])
      .filter((other) => other.lastTerm === lastTerm && other.position === position)
      .map((other) => other.candidate)
    const isLossy = this.#rules.replication === "asynchronous"
    const lossWindow = isLossy ? Math.max(0, horizon - position) : 0
    this.#begin(winner.candidate, { heirs, position, timeNs, lossWindow })
    this.#silent = primary
    return true
  }

  /**
   * What was acknowledged is held by k+1 of the s in-sync replicas, so any s − k of them know it, and the one that is furthest has
   * all of it. Only those count who are in the life that was in sync; but when all have offered themselves, all are believed.
   */
  #winner(timeNs: bigint): Candidacy | undefined {
    const { inSync, acknowledgements, committed } = this.#current
    const candidacies = inSync.flatMap(({ replica }) => this.#candidacies.get(replica) ?? [])
    const isWhole = candidacies.length === inSync.length
    const believed = isWhole ? candidacies : candidacies.filter(({ candidate }) => this.isInSync(candidate))
    const isLossy = this.#rules.replication === "asynchronous"
    const needed = isLossy ? 1 : Math.max(1, inSync.length - acknowledgements)
    if (!isWhole && believed.length < needed) return undefined
    if (isLossy && !isWhole && timeNs - this.#firstCandidacyNs < GRACE_NS) return undefined
    const [first, ...others] = believed
    if (first === undefined) return undefined
    const best = others.reduce((a, b) => (isFurther(b, a) ? b : a), first)
    // whoever has less than was acknowledged has lost it: an operator must look
    return isLossy || best.position >= committed ? best : undefined
  }

  #begin(
    primary: Life,
    found: {
      /** Those that are known to have the same history as the primary. */
      readonly heirs: ReadonlyArray<Life>
      readonly position: number
      readonly timeNs: bigint
      readonly lossWindow: number
    },
  ): void {
    const current = this.#current
    const { heirs, position, timeNs, lossWindow } = found
    // Those who were not heard of may hold what was acknowledged, too, and one more disk may be lost at this moment. They are named until the
    // primary has said that it can do without; lives that are gone as well, so that as many must be heard at the next election as at this one.
    const areAll = current.acknowledgements >= current.inSync.length - 1
    const areAsMany =
      this.#rules.replication !== "asynchronous" &&
      current.acknowledgements === this.#acknowledgements(current.inSync.length)
    const others = areAll || areAsMany ? current.inSync.filter(({ incarnation }) => incarnation !== ANY) : []
    const inSync = [primary]
    for (const life of [...heirs, ...others])
      if (!inSync.some(({ replica }) => replica === life.replica)) inSync.push(life)
    this.#candidacies.clear()
    this.#leaseNs = BigInt(this.#rules.leaseMs) * 1_000_000n
    this.#silent = undefined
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

  /** Whether the rules allow what a primary states. */
  #isSound({ primary, inSync, acknowledgements }: Renewal): boolean {
    const names = new Set(inSync.map(({ replica }) => replica))
    return (
      names.size === inSync.length &&
      inSync.some((life) => isSame(life, primary)) &&
      acknowledgements === this.#acknowledgements(inSync.length)
    )
  }

  #acknowledgements(inSync: number): number {
    const { acknowledgements: k, below } = this.#rules
    return below === "refuse" ? k : Math.min(k, Math.max(0, inSync - 1))
  }
}

export function isSame(a: Life, b: Life): boolean {
  return a.replica === b.replica && (a.incarnation === b.incarnation || a.incarnation === ANY)
}

/** The group was just made: whoever offers itself is in its first life. */
const ANY = ""

function isFurther(a: Candidacy, b: Candidacy): boolean {
  return a.lastTerm > b.lastTerm || (a.lastTerm === b.lastTerm && a.position > b.position)
}
