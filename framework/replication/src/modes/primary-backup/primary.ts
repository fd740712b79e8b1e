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

/** Batches that are executed, or wait for their turn, at most. */
const EXECUTING_MAX = 4096
/** Records that are not acknowledged, at most. */
const UNACKNOWLEDGED_MAX = 16_384
/** A batch that is on its way through this primary. */
interface Underway {
  readonly batch: Batch
  /** Its record; 0 while it is executed. */
  position: number
}

/** A query's answer, which may go out once all that it has seen is acknowledged. */
interface Answered {
  readonly position: number
  readonly client: ClientId
  readonly reply: Reply
  readonly outcomes: Buffer
}

/**
 * The primary of one term: it executes, ships what that came to, and answers once enough backups hold it. It ends when the log names
 * another one.
 */
export class Primary {
  readonly term: number
  readonly #state: ReplicaState
  readonly #followers: Followers
  readonly #lease: Lease
  readonly #notices: Notices
  readonly #turns = new Turns()
  readonly #sinceMs: number
  /** What is executed, by token: what to do with what it comes to. */
  readonly #executing = new Map<number, (executed: Executed) => void>()
  /** Batches and openings that are not acknowledged, by client, session and number. */
  readonly #underway = new Map<string, Underway>()
  readonly #refused = new Refused()
  /** Batches whose turn has not come, by client, session and number: each can be taken out. */
  readonly #waiting = new Map<string, () => void>()
  /** Queries that are executed, likewise. */
  readonly #reading = new Set<string>()
  #reads: Array<Answered> = []
  #held: Array<Exclude<Question, { _tag: "Locate" }>> = []
  #beatAtMs = Number.NEGATIVE_INFINITY

  constructor(state: ReplicaState, accession: Accession) {
    invariant(state.ledger.history.last === state.terms.current.start, "who is elected is where it said")
    this.#state = state
    this.term = state.terms.current.term
    this.#followers = new Followers(state, this.term)
    this.#lease = new Lease(state, this.#followers)
    this.#notices = new Notices(state, this.#followers, accession)
    this.#sinceMs = state.nowMs
    const { history } = state.ledger
    // the log says so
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

  /** Whether it may answer reads by itself. */
  get leased(): boolean {
    return this.#lease.leased
  }

  get margin(): number {
    return this.#lease.margin
  }

  get hasSuccessor(): boolean {
    return this.#lease.hasSuccessor
  }

  /** Its process was busy, or paused, for so long. Otherwise all backups would be taken for gone after it. */
  awoke(ms: number): void {
    this.#followers.excuse(ms)
  }

  /** Nobody waits for an answer of this primary. */
  get isIdle(): boolean {
    return this.#executing.size + this.#underway.size + this.#reads.length === 0
  }

  /** Asynchronous batches that are executed. */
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

  /** A client's question, which names this term. */
  ask(question: Exclude<Question, { _tag: "Locate" }>): void {
    const envelope = envelopeOf(question.client, question.envelope)
    if (envelope === undefined) return
    if (question._tag === "Withdraw") return envelope._tag === "Batch" ? this.#withdraw(envelope) : undefined
    // what comes while this primary steps down is for the next one, or waits until that has failed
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

  /** Something came to the disk. */
  journaled(): void {
    this.#moveOn()
  }

  /** The log shows a renewal of this primary. */
  renewed(): void {
    this.#lease.renewed()
    this.#notices.inSync()
    this.#goOn()
    this.#moveOn()
  }

  /**
   * The replica that is to be the next primary; whoever has most, without a name. Once nothing asynchronous is executed any more, nothing new
   * begins here.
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

  /** Another one is the primary. */
  end(why: Departure): void {
    this.#followers.end(why)
  }

  /** What waited for it to step down. */
  get held(): ReadonlyArray<Exclude<Question, { _tag: "Locate" }>> {
    return this.#held
  }

  /** Whether a batch that was meant for this primary was never begun: where it has ended, that is for good. */
  isUntouched(client: ClientId, envelope: Uint8Array): boolean {
    const batch = envelopeOf(client, envelope)
    if (batch === undefined || batch._tag === "Opening") return true
    return !this.#underway.has(keyOf(batch)) && this.#state.ledger.look(batch)._tag === "Fresh"
  }

  /** Whether everything that was ever acknowledged stands at or below what it calls acknowledged; not so until it has caught up with its predecessor. */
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

  /** What was not begun never will be, and whoever waits for it is told so. What nobody has seen here is refused when it comes. */
  #withdraw(batch: Batch): void {
    const { client, session, number } = batch
    const key = keyOf(batch)
    if (this.#reading.has(key)) return this.#refuse(client, number, TOO_LONG)
    const leave = this.#waiting.get(key)
    // a copy may be held of one that was begun before: its answer comes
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
    if (this.#underway.has(key)) return // its answer comes
    const found = this.#state.ledger.look(batch)
    if (found._tag === "Answered") {
      const { seq: position, outcomes } = found.answer
      return this.#answer(client, { batch, position, outcomes })
    }
    if (found._tag === "Settled") return
    if (how === "LookUp" && found._tag === "Fresh")
      return tell(this.#state, client, { _tag: "Unrecorded", term: this.term, number })
    // its session may be among what another primary has acknowledged, before this one or after it; one that stands here was forgotten
    const isUnknown =
      found._tag === "Expired" && !this.#isFresh && batch.session > this.#state.ledger.committed
    if (isUnknown && (how === "LookUp" || this.#refusal() === undefined)) return this.#hold(question)
    if (found._tag !== "Fresh" && !isUnknown)
      return this.#answer(client, { batch, position: 0, outcomes: refusals(batch, found._tag) })
    if (how === "Execute" && this.#isForNext(batch)) return this.#hold(question)
    const isDone = how === "Execute" && this.#refused.has(key) // its caller has been told so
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
      if (this.#waiting.has(key) || this.#reading.has(key)) return // its answer comes
    }
    this.#launch(batch, "query", ({ outcomes }) => {
      const position = this.#state.ledger.history.last
      const reply = answerTo(batch, this.term, position)
      this.#reads.push({ position, client: batch.client, reply, outcomes })
      this.#moveOn()
    })
  }

  /** Runs the batch when its turn has come, on what the actors are then. */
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
    // an execution that ends at once ends after it has begun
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

  /** Acknowledges what enough replicas hold, and lets go what waits for that. */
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

  /** It would hold this primary up, which is to step down. */
  #isForNext(batch: Batch): boolean {
    return this.#lease.isLeaving && isAsynchronous(batch, this.#state.options.definitions)
  }

  /** Where it does not step down after all, or has caught up, what waited for that goes on. */
  #goOn(): void {
    const { isEnding, isLeaving, executing } = this.#lease
    if (isEnding || (isLeaving && executing > 0) || this.#held.length === 0) return
    const held = this.#held
    this.#held = []
    for (const question of held) this.ask(question)
  }

  /** Why nothing more is begun just now. */
  #refusal(): NotBegun | undefined {
    const { ledger, rules, nowMs } = this.#state
    if (this.#executing.size >= EXECUTING_MAX) return BUSY
    if (ledger.history.last - ledger.committed >= UNACKNOWLEDGED_MAX) return BUSY
    if (nowMs - this.#sinceMs < rules.backupTimeoutMs) return undefined // nobody can have been heard yet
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

/** Whether a question is about the batch of this key. */
function isOf({ client, envelope }: Exclude<Question, { _tag: "Locate" }>, key: string): boolean {
  const batch = envelopeOf(client, envelope)
  return batch?._tag === "Batch" && keyOf(batch) === key
}

/** How often backups hear of their primary, milliseconds. */
const BEAT_MS = 100
