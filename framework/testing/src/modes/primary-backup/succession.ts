import { ByteReader, ByteWriter, Malformed, OPERATOR, type Roster } from "@lockstep/core"
import {
  type Candidacy,
  decodeTermEntry,
  type Life,
  type Renewal,
  type Rules,
  rulesOf,
  type Term,
  type TermEntry,
  Terms,
} from "@lockstep/replication"
import type { SimulatedLog } from "../../cluster/log.ts"
import { optionsOf, type Setting } from "./scenario.ts"

/**
 * The in-sync replicas and the number of acknowledgements that a write needs, plus the voters, which may soon
 * be in sync too.
 */
export type Quorum = Pick<Term, "inSync" | "acknowledgements"> & Pick<Roster, "voters">

/**
 * Tracks the primary and the in-sync set, from the log and from entries still in flight to it. The nemesis
 * uses this to decide which faults are tolerable.
 */
export class Succession {
  /** Number of primaries that took over from an unresponsive primary. */
  failovers = 0
  /** Number of primaries that were appointed by their predecessor. */
  handovers = 0
  readonly #log: SimulatedLog
  readonly #rules: Rules
  readonly #terms: Terms
  #read = 0
  #timeNs = 0n
  /** Renewals that were sent and may still reach the log. */
  #said: Array<Renewal> = []
  /** Candidacies sent during the current term, whether or not they have reached the log. */
  #candidacies: Array<Candidacy> = []
  /** Rosters that operators have sent, whether or not they have reached the log. */
  readonly #rosters: () => ReadonlyArray<Roster>
  /**
   * The in-sync set from the latest renewal. It outlives an election, which carries no information about what
   * is on each disk.
   */
  #stated: Pick<Term, "inSync" | "acknowledgements"> | undefined

  constructor(options: {
    readonly log: SimulatedLog
    readonly setting: Setting
    readonly genesis: Roster
    readonly rosters: () => ReadonlyArray<Roster>
  }) {
    this.#log = options.log
    this.#rosters = options.rosters
    this.#rules = rulesOf(optionsOf(options.setting))
    this.#terms = new Terms(this.#rules, options.genesis)
  }

  get primary(): Life | undefined {
    this.#follow()
    return this.#terms.current.primary
  }

  /**
   * The current write quorum, plus every quorum that in-flight entries may already have established, such as
   * that of a departing primary's successor.
   */
  get quorums(): ReadonlyArray<Quorum> {
    this.#follow()
    return this.#withRosters(this.#terms)
      .flatMap((terms) => this.#withWhatIsSaid(terms))
      .flatMap((terms) => this.#withRosters(terms))
      .map(({ current, roster: { voters } }) => {
        const { inSync, acknowledgements } = current.number > 0 ? current : (this.#stated ?? current)
        return { inSync, acknowledgements, voters }
      })
  }

  /** Records an entry that a replica has sent to the log. */
  said(bytes: Uint8Array): void {
    const envelope = understood(bytes)
    if (envelope?._tag === "Renewal") this.#said.push(envelope)
    else if (envelope?._tag === "Candidacy") this.#candidacies.push(envelope)
  }

  /** Returns `now`, plus each state that would result if an in-flight entry were appended next. */
  #withWhatIsSaid(now: Terms): ReadonlyArray<Terms> {
    return [now, ...this.#said.map((renewal) => this.#after(renewal, now)), this.#afterCandidacies(now)]
  }

  /** Returns the state that would result if `renewal` were appended next. */
  #after(renewal: Renewal, now: Terms): Terms {
    const terms = this.#copy(now)
    terms.renew(renewal, this.#timeNs)
    return terms
  }

  /** Returns the state that would result if the pending candidacies were appended when the lease expires. */
  #afterCandidacies(now: Terms): Terms {
    const terms = this.#copy(now)
    for (const candidacy of this.#candidacies) terms.candidacy(candidacy, terms.current.leaseEndNs)
    return terms
  }

  /**
   * Returns `now`, plus each state that would result if a pending roster were appended after the lease has
   * expired.
   */
  #withRosters(now: Terms): ReadonlyArray<Terms> {
    const stated = this.#rosters().filter(({ epoch }) => epoch > this.#terms.roster.epoch)
    const restated = stated.map((roster) => {
      const terms = this.#copy(now)
      terms.reconfigure(roster, OPERATOR, terms.current.leaseEndNs)
      return terms
    })
    return [now, ...restated]
  }

  #copy(now: Terms): Terms {
    const writer = new ByteWriter()
    now.encode(writer)
    const terms = new Terms(this.#rules, now.roster)
    terms.restore(new ByteReader(writer.take()))
    return terms
  }

  #follow(): void {
    const entries = this.#log.entries()
    for (; this.#read < entries.length; this.#read++) {
      const entry = entries[this.#read]
      if (entry === undefined) continue
      this.#timeNs = entry.timeNs
      const envelope = understood(entry.payload)
      const { term } = this.#terms.current
      if (envelope === undefined) continue
      const change = this.#terms.take(envelope, entry.source, this.#timeNs)
      if (this.#terms.current.number > 0) this.#stated = this.#terms.current
      if (change !== "elected") continue
      if (envelope._tag === "Renewal") this.handovers++
      else if (term > 0) this.failovers++
    }
    const { term, number } = this.#terms.current
    this.#said = this.#said.filter((said) => said.term === term && said.number > number)
    this.#candidacies = this.#candidacies.filter((candidacy) => candidacy.term > term)
  }
}

function understood(payload: Uint8Array): TermEntry | undefined {
  try {
    return decodeTermEntry(payload)
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}
