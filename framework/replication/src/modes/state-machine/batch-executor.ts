import {
  type ActorTable,
  type Action,
  commandIdentityOf,
  isObserved,
  type CommandTraceHandle,
  type CommandObserver,
  type CommandPosition,
  type PartitionFacts,
  type Stopwatch,
  type ResolvedMethod,
  type ArrivingCall,
  isMisplaced,
  outcomeFilterOf,
  VALUES_METHOD,
} from "@lockstep/actor"
import {
  type StoredBatchResult,
  type Batch,
  type BatchCommand,
  ByteWriter,
  type OpenSessionEntry,
  type RateLimitsEntry,
  type RefusalReason,
  type Schema,
  schemaRejectionReason,
  SessionId,
  type SessionTable,
  SPAN_ID_LENGTH_MAX,
  commandTraceOf,
  VOTE_TRACE_SPAN_IDS_MAX,
  type VoteTraceSpanIds,
  writeRefusedOutcome,
  isOutdatedClient,
  OUTDATED_CLIENT,
  ownCopyOf,
  readerOf,
} from "@lockstep/core"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import { CallerRateLimiter } from "../../replica/caller-rate-limiter.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import { refusesOutdatedClients } from "./earlier/rules.ts"
import type { EntryBudget } from "./entry-budget.ts"
import { type ExecutionGate } from "./execution-gate.ts"
import type { PartitionSecret } from "./secret.ts"
import type { SplitTracker } from "../../split/tracker.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

type Reused<Fields> = { -readonly [Field in keyof Fields]: Fields[Field] }

/** The objects that all commands of a batch share. Nothing reads them after a command has ended. */
interface RunningBatch {
  readonly batch: Batch
  readonly call: Reused<ArrivingCall>
  readonly position: Reused<CommandPosition>
  readonly stopwatch: Stopwatch | undefined
}

/**
 * Executes the log entries that contain a batch of commands or a request to open a session. Each batch is
 * executed only once, even if the log contains it several times.
 */
export class BatchExecutor {
  /** Part of the replicated state. The buckets refill by the log's clock. */
  readonly limiter = new CallerRateLimiter()
  readonly #log: string
  readonly #cursor: LogCursor
  readonly #actors: ActorTable
  readonly #sessions: SessionTable
  readonly #gate: ExecutionGate
  readonly #budget: EntryBudget
  readonly #split: Pick<SplitTracker, "ownership">
  readonly #facts: PartitionFacts
  readonly #secret: PartitionSecret
  readonly #outbox: TransactionalOutbox | undefined
  readonly #observer: CommandObserver | undefined
  readonly #stopwatch: Stopwatch | undefined
  readonly #outcomes = new ByteWriter(64 * 1024)
  /**
   * For each batch result, the ids of the tracing spans of its commands. Span ids differ between replicas, so
   * they are kept outside the replicated state.
   */
  readonly #spans = new WeakMap<StoredBatchResult, VoteTraceSpanIds>()
  #executed = 0
  #repeated = 0

  constructor(options: {
    readonly log: string
    readonly past: LogCursor
    readonly actors: ActorTable
    readonly sessions: SessionTable
    readonly gate: ExecutionGate
    readonly budget: EntryBudget
    readonly split: Pick<SplitTracker, "ownership">
    readonly facts: PartitionFacts
    readonly secret: PartitionSecret
    readonly outbox?: TransactionalOutbox | undefined
    readonly observer: CommandObserver | undefined
    readonly stopwatch: Stopwatch | undefined
  }) {
    this.#log = options.log
    this.#cursor = options.past
    this.#actors = options.actors
    this.#sessions = options.sessions
    this.#gate = options.gate
    this.#budget = options.budget
    this.#split = options.split
    this.#facts = options.facts
    this.#secret = options.secret
    this.#outbox = options.outbox
    this.#observer = options.observer
    this.#stopwatch = options.stopwatch
  }

  /** Number of commands executed. */
  get executed(): number {
    return this.#executed
  }

  /** Number of duplicate batches, which were not executed again. */
  get repeated(): number {
    return this.#repeated
  }

  /** Returns this replica's span ids for the traced commands of a result. */
  spansOf(answer: StoredBatchResult): VoteTraceSpanIds | undefined {
    return this.#spans.get(answer)
  }

  /** Opens a session. Its id is the current log position. */
  open(opening: OpenSessionEntry): StoredBatchResult {
    const session = SessionId(this.#cursor.seq)
    this.#sessions.open(session, opening.client)
    return this.#resultAtCursor(session, opening.number, 0, NO_OUTCOMES)
  }

  /**
   * Applies an entry that replaces the rate limits. Returns false if the entry is ignored. The entry has the form
   * of a schema, and counts only if that could succeed `current`.
   */
  setRateLimits({ schema, rateLimits }: RateLimitsEntry, source: string, current: Schema): boolean {
    if (schemaRejectionReason(schema, { source, current }) !== undefined) return false
    this.limiter.set(rateLimits, this.#nowMs)
    return true
  }

  get #nowMs(): number {
    return Number(this.#cursor.timeNs / 1_000_000n)
  }

  /**
   * Executes a batch and returns its result. If the session table shows that the batch was executed before,
   * returns the stored result instead. Returns undefined for a duplicate whose result the client has already
   * confirmed receiving. A batch that is replayed after a restart is neither traced nor timed.
   */
  execute(batch: Batch, isReplayed: boolean, semantics: number): StoredBatchResult | undefined {
    const admission = this.#sessions.admit(batch, this.#cursor.seq)
    switch (admission._tag) {
      case "Fresh": {
        const answer = this.#apply(batch, semantics, isReplayed)
        this.#sessions.record(answer)
        return answer
      }
      case "Answered":
        this.#repeated++
        return admission.answer
      case "Settled":
        this.#repeated++
        return undefined
      case "Expired":
        return this.#refuse(batch, "SessionExpired", "the session or the answer is no longer kept")
      case "Overlapping":
        return this.#refuse(batch, "NumberReused", "numbers of this batch belong to another one")
    }
  }

  /** Whether a call names an actor of another partition. */
  isForeign(target: ResolvedMethod, { key }: BatchCommand): boolean {
    const [{ ownership }, { definition, member }] = [this.#split, target]
    if (ownership === undefined) return false
    const isStored = this.#actors.isResident(target, key)
    return isMisplaced({ type: definition.type, key, member: member.name, isStored }, ownership)
  }

  #apply(batch: Batch, semantics: number, isReplayed: boolean): StoredBatchResult {
    const observer = isReplayed ? undefined : this.#observer
    const stopwatch = isReplayed ? undefined : this.#stopwatch
    const [writer, { ownership }] = [this.#outcomes, this.#split]
    writer.reset()
    const room = this.#sessions.outcomeCapacityBytes(batch)
    const nowMs = this.#nowMs
    const targets = batch.methods.map(({ type, member }) => this.#actors.find(type, member, semantics))
    const { client: caller, session, number } = batch
    const call: RunningBatch["call"] = {
      type: "",
      key: "",
      member: "",
      definition: undefined,
      isStored: false,
      caller,
      throttle: this.#throttleOf(caller, isReplayed),
      ownership,
      gate: this.#gate,
    }
    const [outbox, log, seq] = [this.#outbox, this.#log, this.#cursor.seq]
    const position: RunningBatch["position"] = {
      log,
      seq,
      index: 0,
      nowMs,
      caller,
      session,
      number,
      routes: outbox?.routes,
      ownership,
      observer,
      facts: this.#facts,
      secret: this.#secret.value,
      hasOpenRuns: false,
      backlog: undefined,
      recurringTimers: undefined,
    }
    observer?.batchBegins?.(this.#cursor.seq, nowMs)
    const isRefused = isOutdatedClient(caller) && refusesOutdatedClients(semantics)
    const filter = outcomeFilterOf(semantics, caller)
    const shared = { batch, call, position, stopwatch }
    let spans: Map<number, string> | undefined
    for (let index = 0; index < batch.commands.length; index++) {
      if (writer.length >= room || !this.#budget.allows("commands", index)) {
        writeRefusedOutcome(writer, "Postponed", "")
        continue
      }
      const command = batch.commands[index] as BatchCommand // the index is in bounds
      const target = targets[command.method] as ResolvedMethod | "UnknownActor" | "UnknownMethod" // the decoder checked the index
      const start = writer.length
      const span = isRefused
        ? writeRefusedOutcome(writer, "InvalidArgument", OUTDATED_CLIENT)
        : this.#applyCommand(shared, index, command, target)
      filter?.(writer, start, target)
      if (isNamed(span) && (spans ??= new Map()).size < VOTE_TRACE_SPAN_IDS_MAX) spans.set(index, span)
    }
    this.#executed += batch.commands.length
    const answer = this.#resultAtCursor(
      batch.session,
      batch.number,
      batch.commands.length,
      ownCopyOf(writer.view()),
    )
    if (spans !== undefined) this.#spans.set(answer, spans)
    observer?.batchEnds?.(answer.outcomes, answer.count)
    return answer
  }

  /** Admits and executes one command, and writes its outcome. Returns the id of its span, if it has one. */
  #applyCommand(
    { batch, call, position, stopwatch }: RunningBatch,
    index: number,
    command: BatchCommand,
    target: ResolvedMethod | "UnknownActor" | "UnknownMethod",
  ): string | void {
    const writer = this.#outcomes
    const outbox = this.#outbox
    const { observer, nowMs } = position
    // A probe is not the caller's call, and costs no more than its refusal would.
    if (typeof target === "object" && target.member === VALUES_METHOD)
      return void this.#actors.execute(writer, target, command, position)
    this.#describe(call, batch, command, target)
    const refusal = this.#actors.admission.screen(call)
    if (typeof target === "string")
      return refusal === undefined
        ? this.#answerUnhosted(batch, command, target)
        : writeRefusedOutcome(writer, refusal.reason, refusal.detail)
    if (refusal !== undefined) return this.#actors.refuse(writer, refusal, target, command, position)
    const { definition, member } = target
    const { key } = command
    position.backlog = outbox?.overloadOf(definition) ?? outbox?.runLimitOf(definition, member)
    if (position.backlog !== undefined)
      position.recurringTimers = outbox?.recurringTimersOf({ type: definition.type, key })
    position.index = index
    position.hasOpenRuns = outbox !== undefined && outbox.runs.hasOpen({ type: definition.type, key })
    position.number = batch.number + index
    const trace = observer && commandTraceOf(batch, command)
    const lap = stopwatch?.start()
    const start = writer.length
    if (observer === undefined || !isObserved(observer, definition.type, key, member.name, trace, nowMs)) {
      const actions = this.#actors.execute(writer, target, command, position)
      if (mayHaveActions(target)) this.#record(batch, command, target, actions)
      return lap?.(definition.type, member, writer.view().subarray(start))
    }
    const observation = this.#observe(observer, trace ?? "", { batch, target, command, position })
    lap?.(definition.type, member, writer.view().subarray(start))
    observation.end(writer.view().subarray(start))
    return observation.span
  }

  /** Returns undefined for a caller without a rate limit. */
  #throttleOf(client: string, isReplayed: boolean): ArrivingCall["throttle"] {
    const budget = this.limiter.budgetOfClient(client)
    if (budget === undefined) return undefined
    const nowMs = this.#nowMs
    return () => {
      if (budget.bucket.take(nowMs)) return undefined
      if (!isReplayed) budget.throttled++
      return budget.bucket.share
    }
  }

  /** The built-in methods of runs have no resolved `target`. */
  #describe(
    call: RunningBatch["call"],
    { methods }: Batch,
    { method, key }: BatchCommand,
    target: ResolvedMethod | string,
  ): void {
    const isHosted = typeof target === "object"
    call.type = isHosted ? target.definition.type : (methods[method]?.type ?? "")
    call.key = key
    call.member = isHosted ? target.member.name : ""
    call.definition = isHosted ? target.definition : undefined
    call.isStored = isHosted && call.ownership !== undefined && this.#actors.isResident(target, key)
  }

  /**
   * Executes a command inside a tracing span. This is a separate method for performance: a closure inside
   * `#applyCommand` would cause an allocation for every command, including untraced commands.
   */
  #observe(
    observer: CommandObserver,
    trace: string,
    run: {
      readonly batch: Batch
      readonly target: ResolvedMethod
      readonly command: BatchCommand
      readonly position: CommandPosition
    },
  ): CommandTraceHandle {
    const { batch, target, command, position } = run
    const identity = commandIdentityOf(target, command.key, position)
    const observation = observer.begin({ ...identity, trace, orderedMs: position.nowMs })
    const actions = observation.run(() => this.#actors.execute(this.#outcomes, target, command, position))
    if (mayHaveActions(target)) this.#record(batch, command, target, actions)
    return observation
  }

  /** Answers a call to a method that no class declares. That may be a built-in method of runs. */
  #answerUnhosted({ methods, client }: Batch, command: BatchCommand, reason: RefusalReason): void {
    const { type = "", member = "" } = methods[command.method] ?? {}
    const call = { type, member, key: command.key, client }
    if (this.#outbox?.workflows?.answer(this.#outcomes, call, readerOf(command)) !== true)
      writeRefusedOutcome(this.#outcomes, reason, `this group hosts no ${type}/${member}`)
  }

  #record(
    batch: Batch,
    command: BatchCommand,
    { definition: { type } }: ResolvedMethod,
    actions: ReadonlyArray<Action> | undefined,
  ): void {
    if (actions === undefined) return
    this.#outbox?.record({ type, key: command.key, trace: commandTraceOf(batch, command), hops: 0 }, actions)
  }

  #refuse(batch: Batch, reason: RefusalReason, detail: string): StoredBatchResult {
    const writer = this.#outcomes
    writer.reset()
    for (let i = 0; i < batch.commands.length; i++) writeRefusedOutcome(writer, reason, detail)
    return this.#resultAtCursor(batch.session, batch.number, batch.commands.length, writer.take())
  }

  #resultAtCursor(session: SessionId, number: number, count: number, outcomes: Buffer): StoredBatchResult {
    return { seq: this.#cursor.seq, chain: this.#cursor.chain, session, number, count, outcomes }
  }
}

/** A transaction carries the actions of its callees, even if its own class has no messaging. */
function mayHaveActions({ definition, member }: ResolvedMethod): boolean {
  return definition.messaging || member.transaction !== undefined
}

function isNamed(span: string | void): span is string {
  return span !== undefined && span.length > 0 && span.length <= SPAN_ID_LENGTH_MAX
}

const NO_OUTCOMES = Buffer.alloc(0)
