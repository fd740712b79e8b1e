import {
  decodeOutcomes,
  decodeVote,
  Malformed,
  NoQuorum,
  OutcomeUnknown,
  type ReplicaId,
  type Roster,
  SessionId,
  type Vote,
} from "@lockstep/core"
import { Answers } from "../../client/answers.ts"
import { ClientSession } from "../../client/client-session.ts"
import type {
  ClientCounts,
  ClientInput,
  ClientOptions,
  ClientOutput,
  ClientProtocol,
  Submission,
} from "../../protocol/mode.ts"
import { RosterNews } from "../../client/roster-news.ts"
import { actorId } from "../../storage/row.ts"
import { decode, encode } from "../../wire/codec.ts"
import { Presence } from "./presence.ts"
import { Question, Reply } from "./request.ts"
import { Ring, type Route } from "./ring.ts"
import type { Rules } from "./rules.ts"
import { type Attempt, outcomesOf, Sent } from "./sent.ts"
import { statedRules } from "./stated-rules.ts"

/**
 * Interval at which all replicas are probed while calls are pending. A probe is also sent after `PROBE_BYTES`
 * of replies, so that replicas can free their copies.
 */
const PROBE_MS = 250
const PROBE_BYTES = 4 * 1024 * 1024
/** Initial retry backoff; doubles up to `RETRY_MS_MAX`. */
const AGAIN_MS = 250
const AGAIN_MS_MAX = 1000
/**
 * If a coordinator has executed a batch but has no quorum after this long, the client suspects that it is cut
 * off from its peers.
 */
const STUCK_MS = 1500

/**
 * Client protocol of the leaderless mode. Sends each batch to the first reachable owner of its actors. Fails
 * over to the next owner only when the previous attempt cannot take effect.
 */
export class LeaderlessClient<Call extends Submission> implements ClientProtocol<Call> {
  readonly #options: ClientOptions
  /** Quorum rules from the caller's copy of the class. */
  readonly #ownRules: Rules
  /** Quorum rules in effect, derived from the group's contracts at `#revision`. */
  #rules: Rules
  #revision: number | undefined
  readonly #session: ClientSession<Call, Sent<Call>>
  readonly #presence = new Presence()
  readonly #answers = new Answers()
  readonly #rosterNews = new RosterNews()
  readonly #counts = { strangers: 0, appendedAgain: 0, asked: 0 }
  #roster: Roster
  #ring: Ring
  #nowMs = 0
  /** Shared counter that numbers attempts, request copies and probes. */
  #numbers = 0
  /** Recipients of the latest probe, by request token. */
  #probes = new Map<number, ReplicaId>()
  #probeAtMs = Number.NEGATIVE_INFINITY
  #answeredBytes = 0

  constructor(options: ClientOptions, rules: Rules) {
    this.#options = options
    this.#rules = this.#ownRules = rules
    this.#roster = options.roster
    this.#ring = new Ring(options.roster.voters, rules)
    const routeOf = ({ type, key, r }: Call): string => {
      const { name } = this.#ring.routeOf(actorId(type, key))
      return r === undefined ? name : `${name} ${r}`
    }
    this.#session = new ClientSession(options, (batch) => new Sent(batch), routeOf)
  }

  get busy(): boolean {
    return this.#session.busy
  }

  get counts(): ClientCounts {
    return { ...this.#counts, ...this.#session.counts, ...this.#answers.counts }
  }

  step(input: ClientInput<Call>): ReadonlyArray<ClientOutput<Call>> {
    if (input._tag !== "Appended") this.#nowMs = input.nowMs
    if (this.#revision !== this.#options.contracts?.revision) this.#followContracts()
    switch (input._tag) {
      case "Submit":
        for (const call of input.calls) this.#session.submit(call, input.nowMs, call.reads)
        return this.#session.take()
      case "Vote":
        this.#hear(input.from, input.bytes)
        break
      case "Unheard":
        this.#unheard(input.token)
        break
      case "Reconnected":
        for (const batch of this.#session.inFlight.values()) batch.againAtMs = this.#probeAtMs = input.nowMs
        break
      case "Roster":
        this.#follow(input.roster)
        break
      case "Retry":
        this.#retry(input.number, input.call)
        break
      case "Close":
        this.#session.close(input.nowMs)
        this.#expire()
        break
      case "Tick":
        this.#expire()
        break
      default: // this mode does not use the log
    }
    this.#dispatch()
    return this.#session.take()
  }

  #followContracts(): void {
    const { contracts } = this.#options
    const modes = contracts?.modesOf(this.#roster.voters) ?? []
    this.#revision = contracts?.revision
    if (modes.length === 0) return
    this.#rules = statedRules(this.#ownRules, modes)
    this.#ring = new Ring(this.#roster.voters, this.#rules)
  }

  /**
   * Returns a batch's read quorum. A per-call `r` was validated only against the caller's copy of the class,
   * so it is clamped to the group's rules.
   */
  #readQuorumOf({ r = this.#rules.r, reads }: Sent<Call>): number {
    return Math.min(this.#rules.n, reads === "linearizable" ? Math.max(r, this.#rules.r) : r)
  }

  /** Sends due probes and retries, then queued batches as far as the in-flight window allows. */
  #dispatch(): void {
    const [session, nowMs] = [this.#session, this.#nowMs]
    if (!this.busy) return
    if (nowMs >= this.#probeAtMs || this.#answeredBytes >= PROBE_BYTES) this.#probe()
    for (const batch of session.inFlight.values()) if (nowMs >= batch.againAtMs) this.#send(batch)
    for (let batch = session.next(nowMs); batch !== undefined; batch = session.next(nowMs))
      // Replicas deduplicate by attempt, not by command number, so the session opens locally.
      if (batch.kind === "opening") session.opened(batch, SessionId(1))
      else this.#send(batch)
  }

  #probe(): void {
    const { inFlight, undecided } = this.#session
    const attempts = [...inFlight.values(), ...undecided.all].flatMap(({ attempt }) => attempt ?? [])
    const open = attempts.map(({ number }) => number)
    const bytes = encode(Question, {
      _tag: "Probe",
      client: this.#options.client,
      probe: ++this.#numbers,
      open,
    })
    this.#probes = new Map(this.#roster.voters.map((replica) => [++this.#numbers, replica]))
    this.#probeAtMs = this.#nowMs + PROBE_MS
    this.#answeredBytes = 0
    this.#counts.asked += this.#probes.size
    for (const [token, replica] of this.#probes) {
      this.#presence.asked(replica, this.#nowMs)
      this.#session.say({ _tag: "Ask", replica, bytes, token })
    }
  }

  #send(batch: Sent<Call>): void {
    const { client } = this.#options
    if (batch.attempt !== undefined && this.#isInDoubt(batch, batch.attempt)) {
      const { number: attempt, witnesses } = batch.attempt
      for (const [replica, session] of witnesses)
        this.#session.say({
          _tag: "Ask",
          replica,
          bytes: encode(Question, { _tag: "Fence", client, session, attempt }),
        })
      if (batch.kind === "query") batch.attempt = undefined
    }
    const attempt = (batch.attempt ??= this.#begin(batch))
    if (attempt === undefined) return
    const { number, session, coordinator } = attempt
    const witnesses = attempt.isWaived ? [] : attempt.witnesses
    const { payload: envelope, calls } = batch
    const r = this.#readQuorumOf(batch)
    const copy = ++this.#numbers
    const writesBack = batch.reads === "linearizable"
    const question = { client, session, attempt: number, copy, r, writesBack, witnesses, envelope }
    batch.againAtMs = this.#nowMs + Math.min(AGAIN_MS * 2 ** attempt.sends, AGAIN_MS_MAX)
    if (attempt.sends++ > 0) this.#counts.appendedAgain++
    attempt.copies.add(copy)
    const bytes = encode(Question, { _tag: "Execute", ...question })
    this.#session.say({ _tag: "Ask", replica: coordinator, bytes, token: copy, calls })
  }

  /**
   * Whether to stop relying on an attempt's coordinator and fence the witnesses. An asynchronous command may
   * have external side effects, so silence alone does not take it away from its coordinator.
   */
  #isInDoubt(
    { isLong, isRetried }: Sent<Call>,
    { coordinator, session, holders, sinceMs }: Attempt,
  ): boolean {
    if (this.#presence.sessionAt(coordinator) !== session) return true
    if (holders !== undefined && (!isLong || holders.size > 0) && this.#nowMs >= sinceMs + STUCK_MS)
      return true
    return isLong
      ? isRetried && (holders !== undefined || !this.#isPresent(coordinator))
      : !this.#isPresent(coordinator)
  }

  /**
   * Chooses the coordinator and witnesses for a new attempt. Returns undefined if no attempt can start yet,
   * for example because too few replicas are reachable.
   */
  #begin(batch: Sent<Call>): Attempt | undefined {
    const [presence, nowMs, { n, w }] = [this.#presence, this.#nowMs, this.#rules]
    const { preferred, name } = this.#routeOf(batch)
    if ([...batch.ranges].some((range) => this.#ring.route(range).name !== name)) {
      this.#session.regroup(batch)
      return undefined
    }
    if (preferred.some((replica) => presence.isAwaited(replica, nowMs))) return undefined
    const present = preferred.filter(this.#isPresent).slice(0, n)
    const coordinator = presence.coordinator(present, nowMs)
    if (coordinator === undefined) {
      if (this.#rosterNews.heard(nowMs)) this.#session.say({ _tag: "Refresh" })
      return undefined
    }
    const sessionAt = (replica: ReplicaId): string => presence.sessionAt(replica) ?? ""
    // With w = 1 there are no witnesses, so that the write waits for no other replica.
    const others =
      batch.kind === "command" && w > 1 ? present.filter((replica) => replica !== coordinator) : []
    batch.attempts++
    return {
      number: ++this.#numbers,
      coordinator,
      session: sessionAt(coordinator),
      witnesses: others.map((replica) => [replica, sessionAt(replica)]),
      sinceMs: nowMs,
      copies: new Set(),
      fenced: new Set(),
      isWaived: false,
      holders: undefined,
      parts: undefined,
      sends: 0,
    }
  }

  #hear(from: string, bytes: Uint8Array): void {
    try {
      const vote = decodeVote(bytes)
      const reply = decode(Reply, Buffer.from(vote.statement, "latin1"))
      if (vote.replica !== from) throw new Malformed("a reply names a replica other than its sender")
      this.#presence.hear(vote.replica, reply, this.#nowMs)
      if (reply._tag === "Here") return this.#follow(reply.roster)
      const batch = this.#session.inFlight.values().find(({ attempt }) => attempt?.number === reply.attempt)
      if (batch?.attempt !== undefined) this.#take(batch, batch.attempt, reply, vote)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#counts.strangers++
    }
  }

  #take(batch: Sent<Call>, attempt: Attempt, reply: Exclude<Reply, Reply<"Here">>, vote: Vote): void {
    switch (reply._tag) {
      case "Answered": {
        const bytes = outcomesOf(attempt, vote)
        if (bytes === undefined) return
        this.#answers.add(vote.replica)
        this.#answeredBytes += bytes.length
        const outcomes = decodeOutcomes(bytes, batch.calls.length)
        return this.#session.settle(batch, { outcomes }, { isOnlyCopy: false })
      }
      case "Held":
        attempt.holders = new Set([...(attempt.holders ?? []), ...reply.holders])
        if (attempt.isWaived || vote.replica !== attempt.coordinator || !this.#hasLostWitness(attempt)) return
        attempt.isWaived = true
        batch.againAtMs = this.#nowMs
        return
      case "Stranger":
        this.#probeAtMs = this.#nowMs
        return this.#takeBack(batch, reply.copy)
      case "Declined":
        if (vote.replica === attempt.coordinator) {
          batch.declined = { detail: `${vote.replica} ${reply.detail}.`, missing: reply.missing }
          return this.#leave(batch, attempt)
        }
        attempt.fenced.add(vote.replica)
        if (attempt.isWaived || !attempt.witnesses.every(([witness]) => attempt.fenced.has(witness))) return
        this.#leave(batch, attempt)
        if (batch.isLong && !batch.isRetried) this.#session.giveUp(batch, this.#unknown(INTERRUPTED))
    }
  }

  #hasLostWitness({ witnesses, fenced, sinceMs }: Attempt): boolean {
    const isLost = ([witness, session]: readonly [ReplicaId, string]): boolean =>
      !fenced.has(witness) && (this.#presence.sessionAt(witness) !== session || !this.#isPresent(witness))
    const areAllGone = witnesses.every(([witness, session]) => this.#presence.sessionAt(witness) !== session)
    return (areAllGone || this.#nowMs >= sinceMs + STUCK_MS) && witnesses.some(isLost)
  }

  /**
   * Drops an attempt that can never take effect. Retries immediately for the first n attempts, and with a
   * delay after that.
   */
  #leave(batch: Sent<Call>, { coordinator }: Attempt): void {
    this.#presence.declined(coordinator, this.#nowMs)
    batch.attempt = undefined
    batch.againAtMs = this.#nowMs + (batch.attempts < this.#rules.n ? 0 : AGAIN_MS)
  }

  #unheard(token: number): void {
    const batch = this.#session.inFlight.values().find(({ attempt }) => attempt?.copies.has(token) === true)
    const replica = batch?.attempt?.coordinator ?? this.#probes.get(token)
    if (replica !== undefined) this.#presence.unheard(replica)
    if (batch !== undefined) this.#takeBack(batch, token)
  }

  /**
   * Discards a request copy that no replica will execute. Abandons the attempt if no other copy is
   * outstanding.
   */
  #takeBack(batch: Sent<Call>, copy: number): void {
    const { attempt } = batch
    if (attempt?.copies.delete(copy) === true && attempt.copies.size === 0) this.#leave(batch, attempt)
  }

  #follow(roster: Roster): void {
    if (roster.epoch <= this.#roster.epoch) return
    this.#roster = roster
    this.#ring = new Ring(roster.voters, this.#rules)
    this.#rosterNews.confirmed()
    this.#probeAtMs = this.#nowMs
  }

  #retry(number: number, call: Call): void {
    const batch = this.#session.retry(number, call, this.#nowMs, this.#unknown(ASKED_AGAIN))
    if (batch !== undefined) Object.assign(batch, { isRetried: true, againAtMs: this.#nowMs })
  }

  #expire(): void {
    for (const batch of this.#session.inFlight.values()) {
      if (this.#nowMs < batch.deadlineMs) continue
      const mayTakeEffect = batch.kind === "command" && (batch.attempt !== undefined || batch.isRetried)
      if (mayTakeEffect) this.#session.giveUp(batch, this.#unknown(TOO_FEW))
      else this.#session.abandon(batch, () => this.#unreached(batch))
    }
    this.#session.expireWaiting(this.#nowMs, () => this.#unreached())
  }

  #unknown(detail: string): (batch: Sent<Call>, index: number) => OutcomeUnknown {
    return (batch, index) => {
      const command = {
        partition: this.#options.partition,
        session: batch.session,
        number: batch.number + index,
      }
      const holders = [...(batch.attempt?.holders ?? [])].toSorted()
      const missing = this.#routeOf(batch)
        .owners.filter((owner) => !holders.includes(owner))
        .toSorted()
      return new OutcomeUnknown(
        { needed: this.#rules.w, testimonies: [], holders, missing, command, detail },
        ADVICE,
      )
    }
  }

  /** Creates the error for a batch that is certain not to take effect. */
  #unreached(batch?: Sent<Call>): NoQuorum {
    const asked = batch === undefined ? this.#roster.voters : this.#routeOf(batch).owners
    const away = asked.filter((replica) => !this.#isPresent(replica))
    const missing = [...new Set([...away, ...(batch?.declined?.missing ?? [])])].toSorted()
    const needed = batch?.kind === "query" ? this.#readQuorumOf(batch) : this.#rules.w
    const detail = batch?.declined?.detail ?? "No quorum replied before the deadline."
    return new NoQuorum({
      needed,
      testimonies: [],
      holders: [],
      missing,
      command: undefined,
      seq: undefined,
      detail,
    })
  }

  #routeOf({ ranges: [range = 0] }: Sent<Call>): Route {
    return this.#ring.route(range)
  }

  readonly #isPresent = (replica: ReplicaId): boolean => this.#presence.isPresent(replica, this.#nowMs)
}

const TOO_FEW = "Too few replicas confirmed the command in time."
const INTERRUPTED =
  "The command's coordinator is unreachable. The command changed no actor, but may have had external side effects."
const ASKED_AGAIN = "A later retry of the same command replaced this call."
const ADVICE =
  "The command may or may not take effect. Call retry(error) to resolve it; it is never applied twice."
