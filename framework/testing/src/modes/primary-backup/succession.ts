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

/** Whom a write needs, to be acknowledged; and who votes: they are in sync soon, if they are not yet. */
export type Quorum = Pick<Term, "inSync" | "acknowledgements"> & Pick<Roster, "voters">

/** Who is the primary and who is in sync, as the log says, and as the primary has said on the way to it. The nemesis asks, so that it knows how far it may go. */
export class Succession {
  /** Masters that took over from one that was silent. */
  failovers = 0
  /** Masters whom the one before named. */
  handovers = 0
  readonly #log: SimulatedLog
  readonly #rules: Rules
  readonly #terms: Terms
  #read = 0
  #timeNs = 0n
  /** Renewals that the log may still get. */
  #said: Array<Renewal> = []
  /** Offers of this term, whether or not the log has them. */
  #candidacies: Array<Candidacy> = []
  /** What operators have stated, whether or not the log has it. */
  readonly #rosters: () => ReadonlyArray<Roster>
  /** Whom the last primary that has said so counted on: an election says nothing of what is on whose disk. */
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

  /** Those that count now, and those that may count already where nobody has read them: of a primary that steps down, those of its successor. */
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

  /** A replica writes this to the log. */
  said(bytes: Uint8Array): void {
    const envelope = understood(bytes)
    if (envelope?._tag === "Renewal") this.#said.push(envelope)
    else if (envelope?._tag === "Candidacy") this.#candidacies.push(envelope)
  }

  /** What the log says, and what it would say if what is on the way to it were its next entry. */
  #withWhatIsSaid(now: Terms): ReadonlyArray<Terms> {
    return [now, ...this.#said.map((renewal) => this.#after(renewal, now)), this.#afterCandidacies(now)]
  }

  /** If this renewal were its next entry. */
  #after(renewal: Renewal, now: Terms): Terms {
    const terms = this.#copy(now)
    terms.renew(renewal, this.#timeNs)
    return terms
  }

  /** If these candidacies were its next entries, once the lease is over. */
  #afterCandidacies(now: Terms): Terms {
    const terms = this.#copy(now)
    for (const candidacy of this.#candidacies) terms.candidacy(candidacy, terms.current.leaseEndNs)
    return terms
  }

  /** What the log says, and what it would say if its next entry were one of these rosters, while nobody is the primary. */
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
