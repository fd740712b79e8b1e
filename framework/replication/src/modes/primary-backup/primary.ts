import type { Executed } from "@lockstep/actor"
import { type Batch, type ClientId, invariant, type Opening, type ReplicaId, SessionId } from "@lockstep/core"
import type { Departure } from "../../protocol/term.ts"
import { Followers } from "./followers.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { Acknowledgement } from "./message.ts"
import { Notices } from "./notices.ts"
import type { Accession } from "./term-report.ts"
import { encodeRecord, type JournalRecord, keyIn } from "./record.ts"
import { answerTo, tell } from "./reply.ts"
import type { Question, Reply } from "./request.ts"
import { Lease } from "./lease.ts"
import {
  BEHIND_OTHERS,
  BUSY,
  HEARD_LATE,
  type NotBegun,
  Refused,
  REFUSED_BEFORE,
  TOO_LONG,
} from "./refused.ts"
import { Turns } from "../../replica/turns.ts"
import {
  changedRows,
  envelopeOf,
  isAsynchronous,
  isQuery,
  keyOf,
  NO_BATCH,
  refusals,
  type Work,
  workOf,
} from "../../replica/work.ts"

/** Maximum number of batches that are executing or waiting for actor locks. */
const EXECUTING_MAX = 4096
/** Maximum number of unacknowledged records. */
const UNACKNOWLEDGED_MAX = 16_384
/** A batch that this primary has accepted but not yet acknowledged. */
interface Underway {
  readonly batch: Batch
  /** Position of the batch's record, or 0 while the batch is executing. */
  position: number
}

/** A query result that is held until all the records that it observed are acknowledged. */
interface Answered {
  readonly position: number
  readonly client: ClientId
  readonly reply: Reply
  readonly outcomes: Buffer
}

/**
 * The primary role for one term: executes batches, ships their records to the backups, and replies once
 * enough backups have persisted them. The role ends when the log names another primary.
 */
export class Primary {
  readonly term: number
  readonly #state: ReplicaState
  readonly #followers: Followers
  readonly #lease: Lease
  readonly #notices: Notices
  readonly #turns = new Turns()
  readonly #sinceMs: number
  /** Completion callbacks of running executions, by token. */
  readonly #executing = new Map<number, (executed: Executed) => void>()
  /** Unacknowledged batches and session openings, by batch key (client, session, number). */
  readonly #underway = new Map<string, Underway>()
  readonly #refused = new Refused()
  /** Cancel functions of the batches that wait for actor locks, by batch key. */
  readonly #waiting = new Map<string, () => void>()
  /** Batch keys of the running asynchronous queries. */
  readonly #reading = new Set<string>()
  #reads: Array<Answered> = []
  #held: Array<Exclude<Question, { _tag: "Locate" }>> = []
  #beatAtMs = Number.NEGATIVE_INFINITY

  constructor(state: ReplicaState, accession: Accession) {
    invariant(
      state.ledger.history.last === state.terms.current.start,
      "a new primary's last position must equal the start position of its term",
    )
    this.#state = state
    this.term = state.terms.current.term
    this.#followers = new Followers(state, this.term)
    this.#lease = new Lease(state, this.#followers)
    this.#notices = new Notices(state, this.#followers, accession)
    this.#sinceMs = state.nowMs
    const { history } = state.ledger
    // the log shows that these records are committed
    for (const _ of state.ledger.commit(state.terms.current.committed)) void _
    const { committed } = state.ledger
    for (let at = committed + 1; at <= history.last; at++) {
      const record = history.at(at)
      if (record === undefined) continue
      state.ledger.show(record)
      this.#underway.set(keyIn(record), { batch: NO_BATCH, position: at })
    }
    this.#followers.announce(this.#peers)
    this.tick()
  }

  /** Whether the lease is valid, so that the primary may serve reads locally. */
  get leased(): boolean {
    return this.#lease.leased
  }

  get margin(): number {
    return this.#lease.margin
  }

  get hasSuccessor(): boolean {
    return this.#lease.hasSuccessor
  }

  /**
   * Excludes a local stall of `ms` from the backups' timeouts. Otherwise all backups would appear dead after
   * the process was busy or paused.
   */
  awoke(ms: number): void {
    this.#followers.excuse(ms)
  }

  /** Whether no client is waiting for a reply from this primary. */
  get isIdle(): boolean {
    return this.#executing.size + this.#underway.size + this.#reads.length === 0
  }

  /** Number of running asynchronous batches. */
  get executing(): number {
    return this.#lease.executing
  }

  get lag(): ReadonlyMap<ReplicaId, number> {
    const { ledger, terms, options } = this.#state
    const backups = terms.current.inSync.filter(({ replica }) => replica !== options.replica)
    return new Map(
      backups.map((life) => [
        life.replica,
        Math.max(0, ledger.history.last - (this.#followers.get(life)?.acknowledged ?? 0)),
      ]),
    )
  }

  /** Handles a client request that is addressed to this term. */
  ask(question: Exclude<Question, { _tag: "Locate" }>): void {
    const envelope = envelopeOf(question.client, question.envelope)
    if (envelope === undefined) return
    if (question._tag === "Withdraw") return envelope._tag === "Batch" ? this.#withdraw(envelope) : undefined
    // during a hand-over, hold requests until they can be redirected or the hand-over fails
    if (this.#lease.isEnding) return this.#hold(question)
    if (envelope._tag === "Opening") return this.#open(envelope)
    if (question._tag === "Read" || isQuery(envelope, this.#state.options.definitions))
      return this.#isForNext(envelope) ? this.#hold(question) : this.#read(envelope)
    this.#execute(envelope, question)
  }

  executed(executed: Executed): void {
    const then = this.#executing.get(executed.token)
    this.#executing.delete(executed.token)
    then?.(executed)
  }

  hear(from: ReplicaId, message: Acknowledgement): void {
    this.#followers.hear(from, message)
    this.#moveOn()
  }

  /** Handles a completed journal write. */
  journaled(): void {
    this.#moveOn()
  }

  /** Handles one of this primary's renewals after it is read back from the log. */
  renewed(): void {
    this.#lease.renewed()
    this.#notices.inSync()
    this.#goOn()
    this.#moveOn()
  }

  /**
   * Requests a hand-over to `to`, or to the most up-to-date backup if `to` is undefined. Once the running
   * asynchronous batches have finished, no new batch starts here.
   */
  handOver(to: ReplicaId | undefined): void {
    this.#lease.handOver(to)
    this.#moveOn()
  }

  tick(): void {
    const { nowMs, ledger } = this.#state
    this.#lease.tick()
    this.#goOn()
    if (this.#lease.isHealthy && nowMs - this.#beatAtMs >= BEAT_MS) {
      this.#beatAtMs = nowMs
      this.#followers.announce(this.#peers)
      this.#followers.beat(ledger.committed, this.#isFresh)
    }
    this.#moveOn()
  }

  /** Ends the shipment traces when another replica becomes the primary. */
  end(why: Departure): void {
    this.#followers.end(why)
  }

  /** The held requests, which the replica redirects when this term ends. */
  get held(): ReadonlyArray<Exclude<Question, { _tag: "Locate" }>> {
    return this.#held
  }

  /** Whether this primary never started the batch. The result is final once the term has ended. */
  isUntouched(client: ClientId, envelope: Uint8Array): boolean {
    const batch = envelopeOf(client, envelope)
    if (batch === undefined || batch._tag === "Opening") return true
    return !this.#underway.has(keyOf(batch)) && this.#state.ledger.look(batch)._tag === "Fresh"
  }

  /**
   * Whether the commit position covers every write that was ever acknowledged. Requires a valid lease, and
   * that the records inherited from the previous primary are committed.
   */
  get #isFresh(): boolean {
    return this.leased && this.#state.ledger.committed >= this.#state.terms.current.start
  }

  get #peers(): ReadonlyArray<ReplicaId> {
    const { voters, standbys } = this.#state.terms.roster
    return [...voters, ...standbys]
  }

  #open(opening: Opening): void {
    const key = keyOf({ client: opening.client, session: 0, number: opening.number })
    if (this.#underway.has(key)) return
    const refusal = this.#refusal()
    if (refusal !== undefined) return this.#refuse(opening.client, opening.number, refusal)
    const position = this.#state.ledger.history.last + 1
    this.#underway.set(key, { batch: NO_BATCH, position })
    this.#record({
      position,
      term: this.term,
      client: opening.client,
      session: SessionId(position),
      number: opening.number,
      count: 0,
      settledBelow: 0,
      traces: [],
      outcomes: Buffer.alloc(0),
      rows: [],
    })
  }

  /**
   * Handles `Withdraw`: refuses the batch unless its commands have started. A batch that has not arrived yet
   * is refused when it does.
   */
  #withdraw(batch: Batch): void {
    const { client, session, number } = batch
    const key = keyOf(batch)
    if (this.#reading.has(key)) return this.#refuse(client, number, TOO_LONG)
    const leave = this.#waiting.get(key)
    // the batch has started, even if a duplicate is held, so its reply will follow
    if (leave === undefined && this.#underway.has(key)) return
    const others = this.#held.filter((question) => !isOf(question, key))
    const isHeldQuery = session === 0 && others.length < this.#held.length
    const isFresh = isHeldQuery || this.#state.ledger.look(batch)._tag === "Fresh"
    if (leave === undefined && !isFresh) return
    this.#held = others
    this.#refused.add(key)
    this.#refuse(client, number, leave === undefined ? HEARD_LATE : BEHIND_OTHERS)
    leave?.()
  }

  #execute(batch: Batch, question: Exclude<Question, { _tag: "Locate" | "Read" | "Withdraw" }>): void {
    const { client, number } = batch
    const how = question._tag
    const key = keyOf(batch)
    if (this.#underway.has(key)) return // the reply follows when the record is acknowledged
    const found = this.#state.ledger.look(batch)
    if (found._tag === "Answered") {
      const { seq: position, outcomes } = found.answer
      return this.#answer(client, { batch, position, outcomes })
    }
    if (found._tag === "Settled") return
    if (how === "LookUp" && found._tag === "Fresh")
      return tell(this.#state, client, { _tag: "Unrecorded", term: this.term, number })
    // another primary, earlier or later, may have opened this session; only a session at a committed position
    // is known to be evicted
    const isUnknown =
      found._tag === "Expired" && !this.#isFresh && batch.session > this.#state.ledger.committed
    if (isUnknown && (how === "LookUp" || this.#refusal() === undefined)) return this.#hold(question)
    if (found._tag !== "Fresh" && !isUnknown)
      return this.#answer(client, { batch, position: 0, outcomes: refusals(batch, found._tag) })
    if (how === "Execute" && this.#isForNext(batch)) return this.#hold(question)
    const isDone = how === "Execute" && this.#refused.has(key) // the client already got a refusal
    const refusal = isDone ? REFUSED_BEFORE : this.#refusal()
    if (refusal !== undefined) {
      if (how === "Execute") this.#refused.add(key)
      return this.#refuse(client, number, refusal)
    }
    const underway: Underway = { batch, position: 0 }
    this.#underway.set(key, underway)
    this.#launch(batch, "command", ({ outcomes, rows }, actors) => {
      const { history } = this.#state.ledger
      underway.position = history.last + 1
      this.#record({
        position: underway.position,
        term: this.term,
        client,
        session: batch.session,
        number,
        count: batch.commands.length,
        settledBelow: batch.settledBelow,
        traces: batch.traces,
        outcomes,
        rows: changedRows(actors, rows),
      })
    })
  }

  #read(batch: Batch): void {
    if (this.#executing.size + this.#reads.length >= EXECUTING_MAX)
      return this.#refuse(batch.client, batch.number, BUSY)
    if (this.#waiting.size + this.#reading.size > 0) {
      const key = keyOf(batch)
      // a duplicate: the reply to the first copy will follow
      if (this.#waiting.has(key) || this.#reading.has(key)) return
    }
    this.#launch(batch, "query", ({ outcomes }) => {
      const position = this.#state.ledger.history.last
      const reply = answerTo(batch, this.term, position)
      this.#reads.push({ position, client: batch.client, reply, outcomes })
      this.#moveOn()
    })
  }

  /** Runs the batch once it holds the locks on its actors, against their state at that time. */
  #launch(
    batch: Batch,
    kind: "command" | "query",
    then: (executed: Executed, actors: Work["actors"]) => void,
  ): void {
    const { actors, commands } = workOf(batch)
    const token = ++this.#state.executions
    const { client, session, number } = batch
    const mayLast = isAsynchronous(batch, this.#state.options.definitions)
    if (mayLast) this.#lease.executing++
    const isLongQuery = mayLast && kind === "query"
    let hasBegun = false
    let turn: ReturnType<Turns["add"]> | undefined
    // Register the callback first: the execution may start as soon as the locks are requested.
    this.#executing.set(token, (executed) => {
      this.#state.executed += batch.commands.length
      if (mayLast) this.#lease.executing--
      if (isLongQuery) this.#reading.delete(keyOf(batch))
      then(executed, actors)
      turn?.end()
    })
    turn = this.#turns.add({
      actors,
      begin: () => {
        hasBegun = true
        if (turn !== undefined) this.#waiting.delete(keyOf(batch))
        if (isLongQuery) this.#reading.add(keyOf(batch))
        const { ledger, say } = this.#state
        const rows = actors.map(({ type, key, id }) => ({ type, key, id, row: ledger.row(id, "all") }))
        const room = ledger.room(batch, kind)
        const execution = { token, client, session, number, actors: rows, commands, room, kind }
        say({ _tag: "Execute", execution })
      },
    })
    if (hasBegun) return
    const mine = turn
    this.#waiting.set(keyOf(batch), () => {
      this.#waiting.delete(keyOf(batch))
      this.#underway.delete(keyOf(batch))
      this.#executing.delete(token)
      if (mayLast) this.#lease.executing--
      mine.end()
      this.#moveOn()
    })
  }

  #record(record: JournalRecord): void {
    const { ledger, say } = this.#state
    say(ledger.append([{ record, bytes: encodeRecord(record) }]))
    ledger.show(record)
    this.#followers.recorded(record)
    this.#followers.ship(ledger.committed, this.#isFresh)
    this.#moveOn()
  }

  /**
   * Commits the records that enough replicas have persisted, and sends the replies that were waiting for
   * them.
   */
  #moveOn(): void {
    const { ledger } = this.#state
    for (const { record, answer } of ledger.commit(this.#lease.acknowledged())) {
      this.#underway.delete(keyIn(record))
      if (this.#lease.isDegraded) this.#state.degradedCommands += record.count
      const { client, count } = record
      const { session, number, outcomes, seq: position } = answer
      const { term } = this
      const reply: Reply = { _tag: "Answered", term, session, number, count, position }
      tell(this.#state, client, reply, outcomes)
    }
    if (this.leased) {
      const ready = this.#reads.filter((read) => read.position <= ledger.committed)
      this.#reads = this.#reads.filter((read) => read.position > ledger.committed)
      for (const { client, reply, outcomes } of ready) tell(this.#state, client, reply, outcomes)
    }
    if (this.#isFresh) {
      this.#notices.serves()
      this.#goOn()
    }
    this.#followers.ship(ledger.committed, this.#isFresh)
    this.#lease.moveOn({ isBusy: this.#executing.size > 0 })
  }

  #hold(question: Exclude<Question, { _tag: "Locate" }>): void {
    if (this.#held.length < EXECUTING_MAX) this.#held.push(question)
  }

  /**
   * Whether to leave the batch to the next primary, because it is asynchronous and would delay a requested
   * hand-over.
   */
  #isForNext(batch: Batch): boolean {
    return this.#lease.isLeaving && isAsynchronous(batch, this.#state.options.definitions)
  }

  /** Retries the held requests after a hand-over has failed or this primary has caught up. */
  #goOn(): void {
    const { isEnding, isLeaving, executing } = this.#lease
    if (isEnding || (isLeaving && executing > 0) || this.#held.length === 0) return
    const held = this.#held
    this.#held = []
    for (const question of held) this.ask(question)
  }

  /** Returns the reason to refuse new batches now, or undefined if they can start. */
  #refusal(): NotBegun | undefined {
    const { ledger, rules, nowMs } = this.#state
    if (this.#executing.size >= EXECUTING_MAX) return BUSY
    if (ledger.history.last - ledger.committed >= UNACKNOWLEDGED_MAX) return BUSY
    // backups have not had time to respond yet
    if (nowMs - this.#sinceMs < rules.backupTimeoutMs) return undefined
    const detail = this.#lease.shortage
    return detail === undefined ? undefined : { reason: "NotEnoughReplicas", detail }
  }

  #refuse(client: ClientId, number: number, refusal: NotBegun): void {
    tell(this.#state, client, { _tag: "Refused", term: this.term, number, ...refusal })
  }

  #answer(
    client: ClientId,
    answer: { readonly batch: Batch; readonly position: number; readonly outcomes: Buffer },
  ): void {
    tell(this.#state, client, answerTo(answer.batch, this.term, answer.position), answer.outcomes)
  }
}

/** Whether the request carries the batch with this key. */
function isOf({ client, envelope }: Exclude<Question, { _tag: "Locate" }>, key: string): boolean {
  const batch = envelopeOf(client, envelope)
  return batch?._tag === "Batch" && keyOf(batch) === key
}

/** Interval between the primary's heartbeats. */
const BEAT_MS = 100
