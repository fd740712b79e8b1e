import type { Executed } from "@lockstep/actor"
import { type Batch, type ClientId, encodeVote, invariant, RecentMap } from "@lockstep/core"
import type { HybridClock } from "../../crdt/clock.ts"
import { VersionVector } from "../../crdt/version.ts"
import { Turns } from "../../replica/turns.ts"
import { changedRows, envelopeOf, isQuery, keyOf, refusals, type Work, workOf } from "../../replica/work.ts"
import { encodeRecord, type OperationRecord, type Written } from "./record.ts"
import type { ReplicaState } from "./replica-state.ts"
import { type BatchQuestion, encodeReply, type Reply } from "./request.ts"

/** Maximum number of batches that are executing or waiting. */
const EXECUTING_MAX = 4096
/** Minimum interval between records that carry the stable vector. */
const STABLE_MS = 1000
/** How long a batch waits for this replica to catch up with the client's session. */
const BEHIND_MS = 1000
/** Minimum number of recent refusals that are remembered. */
const REFUSALS = 4 * EXECUTING_MAX

/** A request that cannot start yet. */
interface Held {
  readonly question: BatchQuestion
  readonly sinceMs: number
}

/**
 * A result that creates no record. It is sent once the journal is synced up to `position`, because the
 * client's session covers only persisted records.
 */
interface Read {
  readonly position: number
  readonly batch: Batch
  readonly outcomes: Buffer
}

/** Executes client batches at this replica, each at most once, and replies when the result is persisted. */
export class Executions {
  readonly #state: ReplicaState
  readonly #clock: HybridClock
  readonly #turns = new Turns()
  /** Completion callbacks of running executions, by token. */
  readonly #executing = new Map<number, (executed: Executed) => void>()
  /** Keys (client, session, number) of the command batches that await a reply. */
  readonly #underway = new Set<string>()
  /**
   * The causal dependencies of each started batch whose record is not yet persisted. Oldest first, so the
   * first vector is the smallest.
   */
  readonly #begun = new Map<string, VersionVector>()
  /** Recent refusals by batch key. Every other copy of a refused batch gets the same reply. */
  readonly #refusals = new RecentMap<string, Reply>(2 * REFUSALS, () => 1)
  /**
   * For each redirected batch, the last copy number that was redirected. Copies up to that number are never
   * executed here.
   */
  readonly #redirected = new RecentMap<string, { readonly copy: number }>(2 * REFUSALS, () => 1)
  #toldStable = NOTHING_SEEN
  #toldStableMs = Number.NEGATIVE_INFINITY
  #tokens = 0
  #held: Array<Held> = []
  #reads: Array<Read> = []

  constructor(state: ReplicaState, clock: HybridClock) {
    this.#state = state
    this.#clock = clock
  }

  /** Whether no client is waiting for a reply. */
  get isIdle(): boolean {
    return this.#executing.size + this.#underway.size + this.#held.length + this.#reads.length === 0
  }

  get #isFull(): boolean {
    return this.#executing.size + this.#held.length + this.#reads.length >= EXECUTING_MAX
  }

  /**
   * Returns the part of `seen` that every record yet to be persisted will depend on. Smaller than `seen`
   * while older commands are still running.
   */
  since(seen: VersionVector): VersionVector {
    const [oldest] = this.#begun.values()
    return oldest === undefined ? seen : seen.meet(oldest)
  }

  ask(question: BatchQuestion, sinceMs = this.#state.nowMs): void {
    const batch = envelopeOf(question.client, question.envelope)
    if (batch?._tag !== "Batch") return
    const { ledger, nowMs, identity, readiness } = this.#state
    const isRead = isQuery(batch, this.#state.options.definitions)
    if (!isRead && this.#isKnown(batch, question)) return
    const key = keyOf(batch)
    const refusal = this.#refusals.get(key)
    if (refusal !== undefined) return this.#tell(batch.client, refusal)
    if (readiness.isUnavailable || question.copy <= (this.#redirected.get(key)?.copy ?? -1))
      return this.#redirect(batch, question)
    const isBehind = !ledger.history.covers(question.seen)
    if (isBehind && nowMs >= sinceMs + BEHIND_MS)
      return this.#decline(batch, { _tag: "Behind", run: identity.run, number: batch.number })
    if (this.#isFull)
      return this.#refuse(batch, `the replica is at its limit of ${EXECUTING_MAX} pending batches`)
    if (!readiness.isReady || isBehind || (!isRead && identity.writer(ledger.applied, nowMs) === undefined))
      this.#held.push({ question, sinceMs })
    else if (isRead) this.#read(batch)
    else this.#execute(batch)
  }

  executed(executed: Executed): void {
    const then = this.#executing.get(executed.token)
    this.#executing.delete(executed.token)
    then?.(executed)
  }

  /** Handles newly persisted records, and replies to the clients that wait for them. */
  journaled(written: ReadonlyArray<Written>): void {
    for (const { record } of written) {
      this.#begun.delete(keyOf(record))
      if (this.#underway.delete(keyOf(record))) this.#answer(record, record.outcomes)
    }
    this.#answerReads()
  }

  /** Retries the held requests. Call after a tick or any change that may unblock them. */
  goOn(): void {
    const held = this.#held
    if (held.length === 0) return
    this.#held = []
    for (const { question, sinceMs } of held) this.ask(question, sinceMs)
  }

  /**
   * Handles a batch that must not be executed because it is finished, in progress, or addressed to another
   * incarnation. Returns false if the batch should be executed.
   */
  #isKnown(batch: Batch, question: BatchQuestion): boolean {
    if (this.#underway.has(keyOf(batch))) return true // the reply follows when the record is persisted
    const found = this.#state.ledger.look(batch)
    switch (found._tag) {
      case "Answered":
        // otherwise the client resends
        if (!this.#isFull) this.#answerOnceDurable(batch, found.answer.outcomes)
        return true
      case "Settled":
        return true
      case "Expired":
      case "Overlapping":
        this.#answer(batch, refusals(batch, found._tag))
        return true
      case "Fresh":
        if (question.run === this.#state.identity.run) return false
        this.#disclaim(batch, question)
        return true
    }
  }

  #execute(batch: Batch): void {
    const { ledger, readiness } = this.#state
    invariant(
      readiness.isRecovered && readiness.role === "voter",
      "only a recovered voter may execute commands",
    )
    this.#underway.add(keyOf(batch))
    let [after, stable] = [ledger.applied, NOTHING_SEEN]
    let folds: ReadonlyArray<Uint8Array> = []
    this.#launch(batch, "command", {
      begin: (actors) => {
        after = ledger.applied.copy()
        this.#begun.set(keyOf(batch), after)
        stable = this.#newlyStable()
        if (!stable.isEmpty) folds = actors.map(({ id }) => ledger.planFolds(id, stable))
      },
      end: ({ outcomes, rows }, actors) => {
        const { identity, nowMs, wallMs, say } = this.#state
        const writer = identity.writer(ledger.applied, nowMs)
        invariant(writer !== undefined, "a replica must have a writer name before it executes commands")
        invariant(after.covers(stable), "a record may compact only writes that its commands observed")
        const { client, session, number, settledBelow, commands } = batch
        const record: OperationRecord = {
          dot: { writer, seq: ledger.applied.last(writer) + 1 },
          stamp: { ...this.#clock.tick(wallMs), writer },
          run: identity.run,
          after,
          stable,
          folds: folds.filter((_, i) => rows[i] !== undefined),
          client,
          session,
          number,
          count: commands.length,
          settledBelow,
          outcomes,
          rows: changedRows(actors, rows),
        }
        ledger.append([{ record, bytes: encodeRecord(record) }], say)
        this.#state.shipments.recorded(record.dot, { position: ledger.position, traces: batch.traces })
      },
    })
  }

  /**
   * Returns the stable vector to put in the next record, or an empty vector if it is unchanged or was
   * included recently. Rate-limited because it makes records larger.
   */
  #newlyStable(): VersionVector {
    const { stable, nowMs } = this.#state
    if (nowMs < this.#toldStableMs + STABLE_MS || this.#toldStable.covers(stable)) return NOTHING_SEEN
    this.#toldStableMs = nowMs
    return (this.#toldStable = stable)
  }

  #read(batch: Batch): void {
    this.#launch(batch, "query", {
      begin: () => undefined,
      end: ({ outcomes }) => this.#answerOnceDurable(batch, outcomes),
    })
  }

  #answerOnceDurable(batch: Batch, outcomes: Buffer): void {
    this.#reads.push({ position: this.#state.ledger.position, batch, outcomes })
    this.#answerReads()
  }

  /** Runs the batch once it holds the locks on its actors, against their state at that time. */
  #launch(
    batch: Batch,
    kind: "command" | "query",
    then: {
      begin: (actors: Work["actors"]) => void
      end: (executed: Executed, actors: Work["actors"]) => void
    },
  ): void {
    const { actors, commands } = workOf(batch)
    const token = ++this.#tokens
    const { client, session, number } = batch
    let turn: ReturnType<Turns["add"]> | undefined
    // Register the callback first: the execution may start as soon as the locks are requested.
    this.#executing.set(token, (executed) => {
      this.#state.executed += batch.commands.length
      then.end(executed, actors)
      turn?.end()
    })
    turn = this.#turns.add({
      actors,
      begin: () => {
        const { identity, ledger, nowMs, say } = this.#state
        const writer = kind === "command" ? identity.writer(ledger.applied, nowMs) : undefined
        then.begin(actors)
        const rows = actors.map((name) => ledger.lend(name))
        const room = ledger.room(batch, kind)
        say({
          _tag: "Execute",
          execution: { token, client, session, number, actors: rows, commands, room, kind, writer },
        })
      },
    })
  }

  #answerReads(): void {
    if (this.#reads.length === 0) return
    const { synced } = this.#state.ledger
    const ready = this.#reads.filter(({ position }) => position <= synced)
    this.#reads = this.#reads.filter(({ position }) => position > synced)
    for (const { batch, outcomes } of ready) this.#answer(batch, outcomes)
  }

  #answer({ client, number }: Pick<Batch, "client" | "number">, outcomes: Buffer): void {
    const { identity, ledger } = this.#state
    const seen = ledger.history.sessionAt(ledger.durable)
    this.#tell(client, { _tag: "Answered", run: identity.run, number, seen }, outcomes)
  }

  #disclaim({ client, number }: Batch, { replica, copy }: BatchQuestion): void {
    const { identity, options, ledger } = this.#state
    const isFinal = replica === options.replica && identity.isWhole(ledger.applied)
    this.#tell(client, { _tag: "Unrecorded", run: identity.run, number, copy, isFinal })
  }

  #redirect(batch: Batch, { copy }: BatchQuestion): void {
    const { identity, readiness } = this.#state
    const about = { run: identity.run, number: batch.number, copy }
    this.#redirected.set(keyOf(batch), {
      copy: Math.max(copy, this.#redirected.get(keyOf(batch))?.copy ?? 0),
    })
    // Older clients do not understand `Unavailable`. This reply makes them resend until the process has
    // stopped.
    if (readiness.leavingSinceMs !== undefined)
      this.#tell(batch.client, { _tag: "Unrecorded", ...about, isFinal: false })
    this.#tell(batch.client, { _tag: "Unavailable", ...about })
  }

  #refuse(batch: Batch, detail: string): void {
    this.#decline(batch, { _tag: "Refused", run: this.#state.identity.run, number: batch.number, detail })
  }

  /** Sends a refusal, and guarantees that this incarnation executes no copy of the batch. */
  #decline(batch: Batch, refusal: Reply): void {
    this.#refusals.set(keyOf(batch), refusal)
    this.#tell(batch.client, refusal)
  }

  #tell(client: ClientId, reply: Reply, outcomes: Buffer = NOTHING): void {
    const { options, say } = this.#state
    for (const bytes of encodeVote(options.replica, encodeReply(reply), outcomes))
      say({ _tag: "Send", to: client, bytes })
  }
}

const NOTHING = Buffer.alloc(0)
const NOTHING_SEEN = new VersionVector()
