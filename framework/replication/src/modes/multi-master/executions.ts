import type { Executed } from "@lockstep/actor"
import { type Batch, type ClientId, encodeVote, invariant, RecentMap } from "@lockstep/core"
import type { HybridClock } from "../../crdt/clock.ts"
import { VersionVector } from "../../crdt/version.ts"
import { Turns } from "../../replica/turns.ts"
import { changedRows, envelopeOf, isQuery, keyOf, refusals, type Work, workOf } from "../../replica/work.ts"
import { encodeRecord, type OperationRecord, type Written } from "./record.ts"
import type { ReplicaState } from "./replica-state.ts"
import { type BatchQuestion, encodeReply, type Reply } from "./request.ts"

/** Batches that are executed, or wait for something, at most. */
const EXECUTING_MAX = 4096
/** Records say what is stable no more often than this, milliseconds. */
const STABLE_MS = 1000
/** So long a caller's batch waits until what it has seen is here, milliseconds. */
const BEHIND_MS = 1000
/** Refusals that are remembered, at least. */
const REFUSALS = 4 * EXECUTING_MAX

/** A batch that cannot be begun yet. */
interface Held {
  readonly question: BatchQuestion
  readonly sinceMs: number
}

/** An answer that makes no record. It goes out once all that it has seen is on the disk: only that is in its caller's session. */
interface Read {
  readonly position: number
  readonly batch: Batch
  readonly outcomes: Buffer
}

/** Executes what clients ask of this replica, each batch once, and answers when that is on the disk. */
export class Executions {
  readonly #state: ReplicaState
  readonly #clock: HybridClock
  readonly #turns = new Turns()
  /** What is executed, by token: what to do with what it comes to. */
  readonly #executing = new Map<number, (executed: Executed) => void>()
  /** Batches that are not answered, by client, session and number. */
  readonly #underway = new Set<string>()
  /** What commands had seen when they began whose records are not on the disk: the oldest first, which had seen least. */
  readonly #begun = new Map<string, VersionVector>()
  /** What callers were told instead of an answer: all other copies of such a batch are told the same. */
  readonly #refusals = new RecentMap<string, Reply>(2 * REFUSALS, () => 1)
  /** The last copy of each batch that was sent elsewhere: no copy up to it is executed here. */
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

  /** Nobody waits for an answer. */
  get isIdle(): boolean {
    return this.#executing.size + this.#underway.size + this.#held.length + this.#reads.length === 0
  }

  get #isFull(): boolean {
    return this.#executing.size + this.#held.length + this.#reads.length >= EXECUTING_MAX
  }

  /** Of what is here: what everything has seen that is yet to be written. */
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
    if (this.#isFull) return this.#refuse(batch, "the replica has too much to do")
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

  /** These records are on the disk: whoever waits for one of this replica's is answered. */
  journaled(written: ReadonlyArray<Written>): void {
    for (const { record } of written) {
      this.#begun.delete(keyOf(record))
      if (this.#underway.delete(keyOf(record))) this.#answer(record, record.outcomes)
    }
    this.#answerReads()
  }

  /** Time has passed, or something came: what waited for that may go on. */
  goOn(): void {
    const held = this.#held
    if (held.length === 0) return
    this.#held = []
    for (const { question, sinceMs } of held) this.ask(question, sinceMs)
  }

  /** Whether there is nothing to execute, because it was done, is being done, or is not this replica's to do. */
  #isKnown(batch: Batch, question: BatchQuestion): boolean {
    if (this.#underway.has(keyOf(batch))) return true // its answer comes
    const found = this.#state.ledger.look(batch)
    switch (found._tag) {
      case "Answered":
        if (!this.#isFull) this.#answerOnceDurable(batch, found.answer.outcomes) // else its caller asks again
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
    invariant(readiness.isRecovered && readiness.role === "voter", "only a recovered voter executes commands")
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
        invariant(writer !== undefined, "a replica that executes commands has a name to write under")
        invariant(after.covers(stable), "a record folds only what its commands saw")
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

  /** What has become stable since it was told last: that is told now and then, because it takes room in a record. */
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

  /** Runs the batch when its turn has come, on what the actors are then. */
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
    // an execution that ends at once ends after it has begun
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
    // Clients that do not know `Unavailable` resend after this, until the process has stopped.
    if (readiness.leavingSinceMs !== undefined)
      this.#tell(batch.client, { _tag: "Unrecorded", ...about, isFinal: false })
    this.#tell(batch.client, { _tag: "Unavailable", ...about })
  }

  #refuse(batch: Batch, detail: string): void {
    this.#decline(batch, { _tag: "Refused", run: this.#state.identity.run, number: batch.number, detail })
  }

  /** Promises that no copy of the batch is executed in this run. */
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
