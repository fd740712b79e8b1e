import type { Executed } from "@lockstep/actor"
import { Malformed, type ReplicaId } from "@lockstep/core"
import type { ReplicaState } from "./replica-state.ts"
import { encodeAcknowledgement, type Ship } from "./message.ts"
import { decodeRecord } from "./record.ts"
import type { Question } from "./request.ts"
import { answerTo, tell } from "./reply.ts"
import { Turns } from "../../replica/turns.ts"
import { envelopeOf, isQuery, workOf } from "../../replica/work.ts"
import { encodeCandidacy } from "./term-entry.ts"

/** How often a backup says how far it is, and offers itself again, milliseconds. */
const SAY_MS = 100
/** A lease that is over for so many times its length is over, whatever its primary says: it does not get through to the log. */
const PATIENCE = 10
/** Queries that are executed here at a time, at most. */
const READS_MAX = 4096

/** Why a backup cannot go on with what it has. */
export type Need = { readonly from: ReplicaId; readonly checkpoint: number | undefined }

/** A replica that is not the primary: it keeps what the primary ships, answers queries that may be old, and offers to take over. */
export class Backup {
  readonly #state: ReplicaState
  readonly #turns = new Turns()
  readonly #executing = new Map<number, (executed: Executed) => void>()
  /** The term whose history this replica has; its acknowledgements count in that one. */
  #aligned: { readonly term: number; readonly primary: ReplicaId } | undefined
  /** The term whose primary was heard last. */
  #ledIn = 0
  /** After this renewal of this term it has offered to take over: nothing is acknowledged to that primary any more. */
  #promise: { readonly term: number; readonly after: number } | undefined
  #heardAtMs: number
  /** When it did hear of one; before that, when it first offered to take over. */
  #silentSinceMs: number | undefined
  /** When the log was read that somebody has the lease. */
  #leaseAtMs: number
  #saidAtMs = Number.NEGATIVE_INFINITY
  #candidateAtMs = Number.NEGATIVE_INFINITY
  /** Everything that was acknowledged at this time, by this replica's clock, stands at or below this position. */
  #fresh = { atMs: Number.NEGATIVE_INFINITY, position: 0 }
  /** What it waits for, to be as fresh as that. */
  #fresher: { readonly atMs: number; readonly position: number } | undefined

  constructor(state: ReplicaState) {
    this.#state = state
    this.#heardAtMs = this.#leaseAtMs = state.nowMs
  }

  /** When it last heard of a primary; where it heard of none, when it first offered to be it. */
  get silentSinceMs(): number {
    return this.#silentSinceMs ?? this.#state.nowMs
  }

  /** Whether the primary that the log names is there: it was heard. */
  get isLed(): boolean {
    return this.#ledIn > 0 && this.#ledIn === this.#state.terms.current.term
  }

  /** The log names another primary, or the same one has renewed its lease. */
  termChanged(change: "elected" | "renewed"): void {
    this.#leaseAtMs = this.#state.nowMs
    if (change === "renewed") return
    this.#heardAtMs = this.#state.nowMs
    this.#disown()
  }

  /** What the primary ships. What it needs instead, if that is of no use. */
  hear(from: ReplicaId, ship: Ship): Need | undefined {
    const { terms, nowMs, ledger, life } = this.#state
    const { term, primary } = terms.current
    const isPrimary = primary?.replica === from && primary.incarnation === ship.incarnation
    if (ship.term !== term || !isPrimary) return undefined
    this.#heardAtMs = this.#silentSinceMs = nowMs
    this.#ledIn = term
    if (this.#hasPromised) return undefined
    // what an earlier life was told may be less than what that one acknowledged
    if (ship.to !== life.incarnation) {
      this.#say()
      return undefined
    }
    if (this.#aligned?.term !== term) {
      const agreed = ledger.history.agreement(ship.spans)
      const isLost = agreed === undefined || agreed < ledger.committed
      if (isLost) return { from, checkpoint: ship.checkpoint }
      this.#truncate(agreed)
      this.#aligned = { term, primary: from }
      this.#say()
    }
    if (ship.first > ledger.history.last + 1) return { from, checkpoint: ship.checkpoint }
    this.#take(ship)
    this.#commit(Math.min(ship.committed, ledger.history.last))
    if (ship.fresh && ship.echo > this.#fresh.atMs)
      this.#fresher = { atMs: ship.echo, position: ship.committed }
    this.#refresh()
    return undefined
  }

  journaled(): void {
    this.#say()
  }

  /** Its process is to end. */
  leave(): void {
    this.#say()
  }

  tick(): void {
    const { nowMs } = this.#state
    if (nowMs - this.#saidAtMs >= SAY_MS) this.#say()
    if (this.#suspects() && nowMs - this.#candidateAtMs >= SAY_MS) this.#stand()
  }

  /** A query that may be old. */
  ask(question: Question & { readonly _tag: "Read" }): void {
    const { client, maxStalenessMs, atLeast } = question
    const batch = envelopeOf(client, question.envelope)
    const { options, nowMs, ledger, say, terms } = this.#state
    if (batch?._tag !== "Batch" || !isQuery(batch, options.definitions)) return
    const isFresh = nowMs - this.#fresh.atMs <= (maxStalenessMs ?? -1) && ledger.committed >= atLeast
    const { term } = terms.current
    if (!isFresh || this.#executing.size >= READS_MAX)
      return tell(this.#state, client, { _tag: "Stale", term, number: batch.number })
    const { actors, commands } = workOf(batch)
    const token = ++this.#state.executions
    const { session, number } = batch
    let turn: ReturnType<Turns["add"]> | undefined
    let position = 0
    this.#executing.set(token, ({ outcomes }) => {
      tell(this.#state, client, answerTo(batch, term, position), outcomes)
      turn?.end()
    })
    turn = this.#turns.add({
      actors,
      begin: () => {
        position = ledger.committed
        const rows = actors.map(({ type, key, id }) => ({ type, key, id, row: ledger.row(id, "committed") }))
        const room = ledger.room(batch, "query")
        const execution = { token, client, session, number, actors: rows, commands, room }
        say({ _tag: "Execute", execution: { ...execution, kind: "query" } })
      },
    })
  }

  executed(executed: Executed): void {
    const then = this.#executing.get(executed.token)
    this.#executing.delete(executed.token)
    then?.(executed)
  }

  get #hasPromised(): boolean {
    const { term, number } = this.#state.terms.current
    return this.#promise?.term === term && this.#promise.after === number
  }

  #take(ship: Ship): void {
    const { ledger, say } = this.#state
    const { last } = ledger.history
    if (ship.from > last + 1 || ship.from + ship.records.length <= last + 1) return
    try {
      const records = ship.records.slice(last + 1 - ship.from)
      say(ledger.append(records.map((bytes) => ({ record: decodeRecord(bytes), bytes }))))
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
    }
  }

  #commit(position: number): void {
    const { ledger } = this.#state
    for (const _ of ledger.commit(position)) void _
  }

  #refresh(): void {
    const { ledger } = this.#state
    if (this.#fresher === undefined || ledger.committed < this.#fresher.position) return
    this.#fresh = this.#fresher
    this.#fresher = undefined
  }

  /** How far this replica is: to the primary, and where nobody knows who that is, to nobody. */
  #say(): void {
    const { terms, ledger, life, nowMs, say } = this.#state
    const { term, primary } = terms.current
    if (primary === undefined || primary.replica === life.replica || this.#hasPromised) return
    this.#saidAtMs = nowMs
    const isAligned = this.#aligned?.term === term
    const bytes = encodeAcknowledgement({
      incarnation: life.incarnation,
      term: isAligned ? term : 0,
      position: ledger.durable,
      received: ledger.history.last,
      log: ledger.shelved.log,
      clock: nowMs,
      leaving: this.#state.isLeaving,
    })
    say({ _tag: "Tell", to: primary.replica, bytes })
  }

  /** Whether it is time to take over, as far as this replica can know; whether it is, the log's time decides. */
  #suspects(): boolean {
    const { terms, rules, nowMs, life } = this.#state
    const { term, primary, inSync } = terms.current
    // also one that an operator has removed, until a primary has said that it is not needed: it may hold what others do not
    if (this.#state.isLeaving || !inSync.some(({ replica }) => replica === life.replica)) return false
    if (term === 0) return true
    const leaseMs = nowMs - this.#leaseAtMs
    if (leaseMs < rules.leaseMs) return false
    // an earlier life of this replica is silent for good
    const isSilent = primary?.replica === life.replica || nowMs - this.#heardAtMs >= rules.leaseMs * 0.75
    return isSilent || leaseMs > rules.leaseMs * PATIENCE
  }

  /**
   * What earlier primaries made beyond where this one began is not the group's, whatever becomes of it: callers may have been told that it was not
   * executed. (What a disk brought back is looked at before it is offered.)
   */
  #disown(): void {
    const { term, start } = this.#state.terms.current
    const { history, committed } = this.#state.ledger
    if (history.lastTerm < term && history.last > start && start >= committed) this.#truncate(start)
  }

  #truncate(position: number): void {
    const { ledger, say } = this.#state
    const { last } = ledger.history
    if (position >= last) return
    this.#state.truncated += last - position
    say(ledger.truncate(position))
  }

  #stand(): void {
    this.#disown()
    const { terms, ledger, life, nowMs, rules, say } = this.#state
    const { term, number } = terms.current
    this.#candidateAtMs = nowMs
    this.#silentSinceMs ??= nowMs
    this.#promise = { term, after: number }
    // what it offers must be there after a power failure
    if (ledger.durable < ledger.history.last) return
    // an asynchronous group elects at the first candidacy after a short time
    if (terms.isCandidate(life) && rules.replication !== "asynchronous") return
    const { last, lastTerm } = ledger.history
    const candidacy = { candidate: life, term: term + 1, after: number, lastTerm, position: last }
    say({ _tag: "Attest", bytes: encodeCandidacy(candidacy) })
  }
}
