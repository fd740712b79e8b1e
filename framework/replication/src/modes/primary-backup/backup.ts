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

/** Interval at which a backup repeats its acknowledgement or its candidacy. */
const SAY_MS = 100
/**
 * After this many lease periods without a renewal, a backup stands for election even if the primary still
 * sends heartbeats. That primary evidently cannot reach the log.
 */
const PATIENCE = 10
/** Maximum number of concurrent queries on a backup. */
const READS_MAX = 4096

/**
 * The replica from which a backup must fetch a checkpoint before it can continue. `checkpoint` is its
 * position, or undefined if that replica has none.
 */
export type Need = { readonly from: ReplicaId; readonly checkpoint: number | undefined }

/**
 * The backup role: persists the records that the primary ships, serves bounded-staleness queries, and stands
 * for election if the primary fails.
 */
export class Backup {
  readonly #state: ReplicaState
  readonly #turns = new Turns()
  readonly #executing = new Map<number, (executed: Executed) => void>()
  /**
   * The term whose primary's history this replica has matched. Its acknowledgements count only in that term.
   */
  #aligned: { readonly term: number; readonly primary: ReplicaId } | undefined
  /** The last term in which a message from the primary arrived. */
  #ledIn = 0
  /**
   * The term and renewal after which this replica stood for election. It acknowledges nothing to that primary
   * until the log shows a later renewal.
   */
  #promise: { readonly term: number; readonly after: number } | undefined
  #heardAtMs: number
  /** Time of the last message from a primary or, if there was none, of this replica's first candidacy. */
  #silentSinceMs: number | undefined
  /** Time at which this replica last read an election or a renewal from the log. */
  #leaseAtMs: number
  #saidAtMs = Number.NEGATIVE_INFINITY
  #candidateAtMs = Number.NEGATIVE_INFINITY
  /** Freshness bound: every write acknowledged by local time `atMs` is at or below `position`. */
  #fresh = { atMs: Number.NEGATIVE_INFINITY, position: 0 }
  /** The next freshness bound, which takes effect once `position` is committed here. */
  #fresher: { readonly atMs: number; readonly position: number } | undefined

  constructor(state: ReplicaState) {
    this.#state = state
    this.#heardAtMs = this.#leaseAtMs = state.nowMs
  }

  /** Time of the last message from a primary or, if there was none, of this replica's first candidacy. */
  get silentSinceMs(): number {
    return this.#silentSinceMs ?? this.#state.nowMs
  }

  /** Whether a message has arrived from the primary of the current term. */
  get isLed(): boolean {
    return this.#ledIn > 0 && this.#ledIn === this.#state.terms.current.term
  }

  /** Handles an election or a lease renewal read from the log. */
  termChanged(change: "elected" | "renewed"): void {
    this.#leaseAtMs = this.#state.nowMs
    if (change === "renewed") return
    this.#heardAtMs = this.#state.nowMs
    this.#disown()
  }

  /**
   * Handles records or a heartbeat from the primary. Returns a checkpoint to fetch if this replica cannot
   * continue from its own history.
   */
  hear(from: ReplicaId, ship: Ship): Need | undefined {
    const { terms, nowMs, ledger, life } = this.#state
    const { term, primary } = terms.current
    const isPrimary = primary?.replica === from && primary.incarnation === ship.incarnation
    if (ship.term !== term || !isPrimary) return undefined
    this.#heardAtMs = this.#silentSinceMs = nowMs
    this.#ledIn = term
    if (this.#hasPromised) return undefined
    // addressed to an earlier incarnation, which may have acknowledged more than this message carries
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

  /** Notifies the primary that this replica is shutting down. */
  leave(): void {
    this.#say()
  }

  tick(): void {
    const { nowMs } = this.#state
    if (nowMs - this.#saidAtMs >= SAY_MS) this.#say()
    if (this.#suspects() && nowMs - this.#candidateAtMs >= SAY_MS) this.#stand()
  }

  /** Serves a bounded-staleness query, or replies `Stale` if this replica cannot meet the bound. */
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

  /** Sends this replica's progress to the primary, if one is known. */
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

  /**
   * Whether this replica should stand for election, by its local clock. The log's timestamps decide whether
   * the lease has really expired.
   */
  #suspects(): boolean {
    const { terms, rules, nowMs, life } = this.#state
    const { term, primary, inSync } = terms.current
    // a removed replica also stands until a primary drops it from the in-sync set: it may hold writes that
    // the others do not
    if (this.#state.isLeaving || !inSync.some(({ replica }) => replica === life.replica)) return false
    if (term === 0) return true
    const leaseMs = nowMs - this.#leaseAtMs
    if (leaseMs < rules.leaseMs) return false
    // if the primary is an earlier incarnation of this replica, it is certainly dead
    const isSilent = primary?.replica === life.replica || nowMs - this.#heardAtMs >= rules.leaseMs * 0.75
    return isSilent || leaseMs > rules.leaseMs * PATIENCE
  }

  /**
   * Truncates records of earlier terms beyond the position at which the current term started. They must never
   * be committed, because clients may have been told that they were not executed. Also runs before a
   * candidacy, to cover records restored from disk.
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
    // the position in a candidacy must survive a power failure
    if (ledger.durable < ledger.history.last) return
    // asynchronous replication needs a repeated candidacy: the first one after the grace period triggers the
    // election
    if (terms.isCandidate(life) && rules.replication !== "asynchronous") return
    const { last, lastTerm } = ledger.history
    const candidacy = { candidate: life, term: term + 1, after: number, lastTerm, position: last }
    say({ _tag: "Attest", bytes: encodeCandidacy(candidacy) })
  }
}
