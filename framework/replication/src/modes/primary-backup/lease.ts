import type { ReplicaId } from "@lockstep/core"
import { acknowledged, type Followers, heldBy } from "./followers.ts"
import type { ReplicaState } from "./replica-state.ts"
import { InSync } from "./in-sync.ts"
import type { Term } from "./terms.ts"
import { encodeRenewal, type Life } from "./term-entry.ts"

/** Positions that an asynchronous primary may acknowledge beyond what it says in the log, at least. */
const HORIZON_MIN = 16
/** Renewals for the sake of the horizon are so far apart, at least, milliseconds. */
const HORIZON_MS = 5

/** A renewal that was sent, and that the log has not shown yet. */
interface Proposal extends Pick<Term, "inSync" | "acknowledgements" | "horizon" | "number"> {
  readonly sentAtMs: number
  /** It names another primary: whether that one has begun is not known before the log shows it. */
  readonly endsTerm: boolean
}

/** What a primary says in the log, and what that allows it: to read by itself, to acknowledge, to step down. */
export class Lease {
  readonly #state: ReplicaState
  readonly #followers: Followers
  readonly #inSync: InSync
  #proposals: Array<Proposal> = []
  #number = 0
  #renewedAtMs = Number.NEGATIVE_INFINITY
  /** Until when nobody else can be the primary, by this replica's clock. */
  #leaseEndMs = Number.NEGATIVE_INFINITY
  /** How many positions it may go beyond what it has, until the next renewal is seen. */
  #stride = HORIZON_MIN
  #lastAtRenewal: number
  /** When this replica became the primary. */
  readonly #sinceMs: number
  /** Since when something waits for the disk. */
  #stuckSinceMs: number | undefined
  /** Who is to be the next one, as an operator wishes, and until when that is tried. */
  #successor: { readonly replica: ReplicaId; readonly untilMs: number; named: boolean } | undefined
  /** Until when somebody else is to be the primary, by who wished that last. */
  #handOverUntilMs = Number.NEGATIVE_INFINITY
  /** Asynchronous batches that are executed: it stays until they have ended. */
  executing = 0

  constructor(state: ReplicaState, followers: Followers) {
    this.#state = state
    this.#followers = followers
    this.#inSync = new InSync(state, followers)
    this.#lastAtRenewal = state.ledger.history.last
    this.#sinceMs = state.nowMs
  }

  /** Whether nobody else can be the primary now. */
  get leased(): boolean {
    return this.#state.nowMs < this.#leaseEndMs && !this.#mayHaveEnded
  }

  /** It steps down, or tries to, or does not know yet what came of that: nothing new is begun. */
  get isEnding(): boolean {
    return this.#successor !== undefined || this.#mayHaveEnded
  }

  /** It is to step down: nothing new is begun that may take long. */
  get isLeaving(): boolean {
    return this.#state.nowMs < this.#handOverUntilMs
  }

  /** A primary whose disk takes nothing must not stay one. */
  get isHealthy(): boolean {
    const { nowMs, rules } = this.#state
    return nowMs - (this.#stuckSinceMs ?? nowMs) < rules.leaseMs / 2 && this.#successor?.named !== true
  }

  get isDegraded(): boolean {
    const { rules, terms } = this.#state
    return rules.replication === "semi-synchronous" && terms.current.acknowledgements < rules.acknowledgements
  }

  /** Why writes are refused, if they are. */
  get shortage(): string | undefined {
    return this.#inSync.shortage
  }

  /** How many more replicas may fail. */
  get margin(): number {
    return this.#inSync.margin
  }

  /**
   * The position that is acknowledged. Every set that counts, or may count already, must hold it: the one that the log shows, and those that
   * were sent and may be there unseen. An asynchronous primary must have said in the log that it goes so far.
   */
  acknowledged(): number {
    const { ledger, terms, options, rules } = this.#state
    const current = terms.current
    if (this.#mayHaveEnded) return ledger.committed
    const held = {
      here: ledger.durable,
      primary: options.replica,
      at: (life: Life) => heldBy(this.#followers.get(life)),
    }
    const bound = rules.replication === "asynchronous" ? current.horizon : Number.POSITIVE_INFINITY
    const { inSync } = current
    // whom an operator has let go is not asked at an election: where that is this one, one more of the others must hold it
    const isAsked = inSync.some(({ replica }) => replica === options.replica)
    const needed = isAsked ? current.acknowledgements : current.acknowledgements + 1
    // there k is what an election needs, and not what a write does
    const shown = { inSync, acknowledgements: Math.max(needed, terms.acknowledgementsFor(inSync.length)) }
    const positions = [shown, ...this.#proposals].map((rule) => acknowledged(rule, held))
    return Math.max(ledger.committed, Math.min(bound, ...positions))
  }

  /** The log shows a renewal of this primary. */
  renewed(): void {
    const { number } = this.#state.terms.current
    const { leaseMs, clockErrorMs } = this.#state.rules
    const shown = this.#proposals.find((proposal) => proposal.number === number)
    if (shown !== undefined)
      this.#leaseEndMs = Math.max(this.#leaseEndMs, shown.sentAtMs + leaseMs - clockErrorMs)
    this.#proposals = this.#proposals.filter((proposal) => proposal.number > number)
  }

  /** Without a name: to the backup that has most. Whoever wishes it says so again until it is done. */
  handOver(to = this.#furthest): void {
    const { options, rules, nowMs } = this.#state
    if (to === options.replica) return
    const untilMs = nowMs + rules.leaseMs
    this.#handOverUntilMs = untilMs
    if (to !== undefined && this.#successor === undefined && this.executing === 0)
      this.#successor = { replica: to, untilMs, named: false }
  }

  tick(): void {
    const { nowMs, rules, terms, options } = this.#state
    // a renewal that names a successor has no effect once the log shows a later one
    if (this.#successor !== undefined && nowMs > this.#successor.untilMs) this.#successor = undefined
    // an operator has removed this one: it goes on while nobody can follow
    const isRemoved = !terms.roster.voters.includes(options.replica)
    if (isRemoved && !this.isEnding && this.#furthest !== undefined) this.handOver()
    const isTime = nowMs - this.#renewedAtMs >= rules.leaseMs / 4
    const latest = this.#proposals.at(-1) ?? this.#state.terms.current
    if (this.isHealthy && (isTime || this.#inSync.isOther(latest))) this.#renew()
  }

  /** Something has changed: more is written, held or acknowledged. */
  moveOn({ isBusy }: { readonly isBusy: boolean }): void {
    const { ledger, nowMs } = this.#state
    if (ledger.durable >= ledger.history.last) this.#stuckSinceMs = undefined
    else this.#stuckSinceMs ??= nowMs
    if (this.#needsHorizon) this.#renew()
    if (!isBusy) this.#stepDown()
  }

  /** Whether somebody stays who could take over, or soon will: also who is not in sync yet, or was not heard of for a moment. */
  get hasSuccessor(): boolean {
    const { terms, rules, options, nowMs } = this.#state
    const followers = new Map([...this.#followers.all].map((follower) => [follower.life.replica, follower]))
    return terms.roster.voters.some((voter) => {
      if (voter === options.replica) return false
      const { isLeaving = false, heardAtMs = this.#sinceMs } = followers.get(voter) ?? {}
      return !isLeaving && nowMs - heardAtMs <= 2 * rules.backupTimeoutMs
    })
  }

  get #furthest(): ReplicaId | undefined {
    const { terms, rules, nowMs } = this.#state
    const backups = [...this.#followers.all].filter(
      ({ life, heardAtMs, isLeaving }) =>
        terms.isInSync(life) && !isLeaving && nowMs - heardAtMs <= rules.backupTimeoutMs / 2,
    )
    return backups.toSorted((a, b) => heldBy(b) - heldBy(a))[0]?.life.replica
  }

  get #mayHaveEnded(): boolean {
    return this.#proposals.some(({ endsTerm }) => endsTerm)
  }

  get #needsHorizon(): boolean {
    const { rules, ledger, terms, nowMs } = this.#state
    if (rules.replication !== "asynchronous" || !this.isHealthy) return false
    const said = Math.max(terms.current.horizon, ...this.#proposals.map(({ horizon }) => horizon))
    return said - ledger.history.last < this.#stride / 2 && nowMs - this.#renewedAtMs >= HORIZON_MS
  }

  /** Once the successor has everything, the log is told so. What this primary says afterwards counts no more. */
  #stepDown(): void {
    const { ledger, terms } = this.#state
    const successor = this.#successor
    if (successor === undefined || successor.named) return
    const { last } = ledger.history
    const life = terms.current.inSync.find(({ replica }) => replica === successor.replica)
    if (life === undefined || heldBy(this.#followers.get(life)) < last || ledger.committed < last) return
    successor.named = true
    this.#renew(successor.replica)
  }

  #renew(successor?: ReplicaId): void {
    const { ledger, life, terms, rules, nowMs, say } = this.#state
    const { last } = ledger.history
    const inSync = this.#inSync.next()
    const acknowledgements = terms.acknowledgementsFor(inSync.length)
    this.#stride = Math.max(HORIZON_MIN, 4 * (last - this.#lastAtRenewal))
    const horizon = rules.replication === "asynchronous" ? last + this.#stride : last
    const number = ++this.#number
    this.#lastAtRenewal = last
    this.#renewedAtMs = nowMs
    const endsTerm = successor !== undefined
    this.#proposals.push({ number, inSync, acknowledgements, horizon, sentAtMs: nowMs, endsTerm })
    const renewal = {
      primary: life,
      term: terms.current.term,
      number,
      leaseMs: rules.leaseMs,
      inSync,
      acknowledgements,
      committed: ledger.committed,
      horizon,
      successor,
      logBelow: this.#inSync.logBelow(inSync),
    }
    say({ _tag: "Attest", bytes: encodeRenewal(renewal) })
  }
}
