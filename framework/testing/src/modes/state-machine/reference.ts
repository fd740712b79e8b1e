import { isDeepStrictEqual } from "node:util"
import {
  type ActorDefinition,
  CommandContext,
  type Action,
  type CommandPosition,
  encodeSettled,
  failureOutcome,
  findMethod,
  isDeleting,
  messageDenialReason,
  usesMessaging,
  copyOfActor,
  queryChangedDetailOf,
} from "@lockstep/actor"
import {
  ActorError,
  type Batch,
  ByteWriter,
  type CanonicalValue,
  type ClientId,
  decode,
  decodeEnvelope,
  type Digest,
  type Entry,
  type Envelope,
  areClassVersionsEqual,
  callerNameOfClientId,
  type RateLimitsEntry,
  schemaRejectionReason,
  type RateLimitShare,
  type Roster,
  type Schema,
  type SessionId,
  type SessionLimits,
  commandTraceOf,
  markOutcomeRolledBack,
  writeThrownErrorOutcome,
  encodeRefusedOutcome,
  isStackOverflow,
} from "@lockstep/core"
import { type Delivery, receivedMessageOf, STATE_MACHINE_ENTRIES } from "@lockstep/replication"
import { callMethodWithRollback } from "../../checkers/atomically.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import { decodeCommandIdFromTraceparent } from "../../cluster/command-trace.ts"
import type { ReferenceExecution } from "../../world-checks/order.ts"
import type { CallOutput } from "../../workloads/workload.ts"
import { type DeliveryResult, ReferenceMessaging } from "./reference-messaging.ts"
import type { RunInspector } from "./run-inspector.ts"
import type { WorkloadVersions } from "./upgrade.ts"
import { runAsCommand, runGuarded } from "../../checkers/as-command.ts"
import {
  actorNameOf,
  type ReferencePartition,
  ReferenceTransaction,
  type Target,
  TransactionRefused,
  withContext,
} from "../../checkers/reference-transaction.ts"
import { type ReferenceVerdicts } from "./reference-verdicts.ts"
import { bareCopyOf, wireCopyOf } from "../../checkers/value-copies.ts"

/** A violation of a class invariant, with the log position and the actor's key. */
interface BrokenInvariant {
  readonly invariant: string
  readonly seq: number
  readonly type: string
  readonly key: string
}

/** One execution of a method, for a call or for a message. */
interface ReferenceStep {
  readonly seq: number
  readonly type: string
  readonly key: string
  readonly member: string
  readonly args: () => ReadonlyArray<CanonicalValue>
  /** Undefined for a client's call. */
  readonly sender: string | undefined
  readonly output: CallOutput
  /** True for a transaction that replicas refuse. */
  readonly isRefused?: boolean
}

/** The class definitions at one position of a log whose build changes. */
export interface DefinitionsAtPosition {
  /** The build whose execution of the entry counts. A new build executes the entries after a checkpoint again. */
  readonly executing: ReadonlyMap<string, ActorDefinition>
  /** The build that was active at the entry. It answers the eventual reads of that position. */
  readonly active: ReadonlyMap<string, ActorDefinition>
  /** The digest of that build. A new one reviews the open runs, which counts as executions. */
  readonly activeDigest: Digest | undefined
}

/**
 * The test oracle: executes a log sequentially, as a single correct machine that never fails would. The
 * oracle is implemented independently of the replica under test. It calls the class's methods directly, and
 * evicts a client session only when the session limit requires that.
 */
export class ReferenceExecutor {
  /** Executions by command id, in order. More than one means that the command was executed twice. */
  readonly executions = new Map<string, Array<ReferenceExecution>>()
  /** The result that each eventual read would have after the entry that it names, by call id. */
  readonly reads = new Map<string, CallOutput>()
  readonly broken: Array<BrokenInvariant> = []
  readonly steps: Array<ReferenceStep> = []
  /** How each transaction has ended: "returned", or the code of its error. */
  readonly transactionEnds: Array<string> = []
  /** The classes that transactions have called, and that no replica hosts. */
  readonly missingClasses = new Set<string>()
  readonly #messaging: ReferenceMessaging | undefined
  readonly #verdicts: ReferenceVerdicts
  readonly #builds: WorkloadVersions
  /** The class definitions in action at the current position. */
  #definitions: ReadonlyMap<string, ActorDefinition>
  #schema: Schema = { number: 0, versions: new Map() }
  readonly #invariants: ReadonlyMap<string, (actor: object) => boolean>
  readonly #limits: SessionLimits
  readonly #definitionsAt: ((seq: number) => DefinitionsAtPosition) | undefined
  readonly #actors = new Map<string, object>()
  readonly #sessions = new Map<SessionId, SessionState>()
  /**
   * The results of earlier calls, by actor and idempotency key. This map needs no size limit, because a
   * simulated run uses fewer idempotency keys than a real actor retains.
   */
  readonly #answers = new Map<string, { readonly output: CallOutput; readonly atMs: number }>()
  /**
   * Each limited caller's limit, and the time at which its calls so far are paid off. `dueAt` is in
   * milliseconds multiplied by `perSecond`. (The generic cell rate algorithm, where replicas use a bucket.)
   */
  #limited = new Map<string, RateLimitShare & { dueAt: number }>()
  readonly #context = new CommandContext()
  readonly #partition: ReferencePartition = {
    actors: this.#actors,
    definitionOf: (type) => {
      if (!this.#definitions.has(type)) this.missingClasses.add(type)
      return this.#definitions.get(type)
    },
    hasOpenRuns: ({ definition: { type }, key }) =>
      this.#messaging?.outbox.runs.hasOpen({ type, key }) === true,
    isQuarantined: ({ definition: { type }, member, key }) =>
      this.#verdicts.gate.quarantineOf({ type, key, member: member.name }) !== undefined,
  }
  #timeNs = 0n
  #secret: Digest | undefined

  constructor(options: {
    readonly builds: WorkloadVersions
    readonly invariants: ReadonlyMap<string, (actor: object) => boolean>
    readonly limits: SessionLimits
    readonly genesis: Roster
    readonly quorum: number
    readonly verdicts: ReferenceVerdicts
    /** Returns the class definitions in action at a position. Set only if the code changes during the run. */
    readonly definitionsAt?: ((seq: number) => DefinitionsAtPosition) | undefined
  }) {
    this.#verdicts = options.verdicts
    this.#builds = options.builds
    this.#definitions = options.builds.definitions[0]
    this.#invariants = options.invariants
    this.#limits = options.limits
    this.#definitionsAt = options.definitionsAt
    const definitions = this.#definitions
    if (usesMessaging(definitions))
      this.#messaging = new ReferenceMessaging({
        ...options,
        definitions,
        gate: options.verdicts.gate,
        secret: () => this.#secret,
        activeBuild: () => options.definitionsAt?.(options.verdicts.gate.seq).activeDigest,
        handle: (delivery, seq) => this.#handle(delivery, seq),
        actorOf: (actor) => this.actorOf(actor),
      })
  }

  /** Undefined if no class uses messaging. */
  get runInspector(): RunInspector | undefined {
    return this.#messaging?.inspector
  }

  /** The messages whose stable id an earlier one has had. */
  get repeatedIds(): ReadonlyArray<string> {
    return this.#messaging?.repeatedIds ?? []
  }

  replay(entries: ReadonlyArray<Entry>, reads: ReadonlyArray<CallRecord> = []): void {
    const readsAt = Map.groupBy(reads, ({ seq }) => seq)
    for (const read of readsAt.get(0) ?? []) this.#read(read)
    for (const entry of entries) {
      this.#timeNs = entry.timeNs > this.#timeNs ? entry.timeNs : this.#timeNs + 1n
      this.#verdicts.beginEntry(entry, this.#timeNs)
      const envelope = tryDecode(entry.payload)
      if (envelope?._tag === "Unknown") this.#secret ??= proposedSecretIn(entry)
      if (this.#definitionsAt !== undefined) this.#definitions = this.#definitionsAt(entry.seq).executing
      if (this.#messaging === undefined) this.#apply(entry, envelope)
      else this.#messaging.apply(entry, envelope, this.#nowMs, () => this.#apply(entry, envelope))
      for (const read of readsAt.get(entry.seq) ?? []) this.#read(read)
    }
  }

  /** Runs a query of the workload's first class on a copy of its actor. */
  #read({ id, seq = 0, call: { key, member, args } }: CallRecord): void {
    const [definition] = (this.#definitionsAt?.(seq).active ?? this.#definitions).values()
    if (definition === undefined) return
    const copy = copyOfActor(definition, this.actorOf({ type: definition.type, key })) ?? {}
    const given = args.map((one) => wireCopyOf(one, definition.values))
    const output = outcomeOf(definition, () =>
      definition.members.get(member)?.implementation.apply(copy, given),
    )
    this.reads.set(id, bareOutputOf(definition, output))
  }

  /** Returns an actor, or undefined if it does not exist. */
  actorOf({ type, key }: { readonly type: string; readonly key: string }): object | undefined {
    return this.#actors.get(actorNameOf(type, key))
  }

  get #nowMs(): number {
    return Number(this.#timeNs / 1_000_000n)
  }

  #apply({ seq, source }: Entry, envelope: Envelope | undefined): void {
    if (envelope?._tag === "Opening") this.#open(envelope.client, seq)
    else if (envelope?._tag === "Upgrade") this.#upgrade(envelope.schema, source)
    else if (envelope?._tag === "RateLimits") this.#setRateLimits(envelope, source)
    else if (envelope?._tag === "Batch" && this.#isNew(envelope)) this.#execute(envelope, seq)
  }

  /**
   * Applies a log entry that sets the schema (the version of each class). If the new schema matches the
   * upgraded classes, migrates every actor to its new version immediately.
   */
  #upgrade(schema: Schema, source: string): void {
    if (schemaRejectionReason(schema, { source, current: this.#schema }) !== undefined) return
    this.#schema = schema
    const [first, next] = this.#builds.definitions
    const [, versions] = this.#builds.versions
    if (this.#definitions !== first || !areClassVersionsEqual(schema.versions, versions)) return
    this.#definitions = next
    for (const [name, actor] of this.#actors) {
      const definition = next.get(name.split("\0")[0] ?? "")
      if (definition === undefined) continue
      const migrate = definition.migrations.get(definition.version - 1)
      if (migrate === undefined) continue // the class is the same in both builds
      const fields = migrate({ ...actor })
      this.#actors.set(name, Object.assign(new definition.actorClass(), fields))
    }
  }

  #setRateLimits({ schema, rateLimits: { partitions, limits } }: RateLimitsEntry, source: string): void {
    if (schemaRejectionReason(schema, { source, current: this.#schema }) !== undefined) return
    const limited = limits.map(({ caller, perSecond, burst }) => {
      const before = this.#limited.get(caller)
      const isSame = before?.perSecond === perSecond && before.burst === burst
      return [caller, isSame ? before : { perSecond, burst, partitions, dueAt: 0 }] as const
    })
    this.#limited = new Map(limited)
  }

  /** Counts a call against its caller's rate limit. Returns the size of its refusal, or 0 if it may run. */
  #throttle(client: ClientId): number {
    const limit = this.#limited.get(callerNameOfClientId(client) ?? "")
    if (limit === undefined) return 0
    const { perSecond, burst, partitions } = limit
    const now = this.#nowMs * perSecond
    const dueAt = Math.max(limit.dueAt, now) + 1000 * partitions
    if (dueAt - now > Math.ceil(burst / partitions) * 1000 * partitions)
      return POSTPONED_BYTES + `${perSecond} ${burst} ${partitions}`.length
    limit.dueAt = dueAt
    return 0
  }

  #open(client: ClientId, seq: number): void {
    this.#sessions.set(seq as SessionId, { client, floor: 0, executed: new Set(), answers: [] }) // the id is the entry's position
    const [idle] = this.#sessions.keys()
    if (this.#sessions.size > this.#limits.sessionsMax && idle !== undefined) this.#sessions.delete(idle)
  }

  /**
   * Returns whether the batch of commands is new and must therefore be executed. A batch is new if three
   * conditions hold. The client's session is open. The client has not confirmed that the batch is finished.
   * None of the batch's command numbers was executed before in this session.
   *
   * Also records the batch in the session, so that a duplicate is recognised later.
   */
  #isNew(batch: Batch): boolean {
    const session = this.#sessions.get(batch.session)
    if (session === undefined || session.client !== batch.client) return false
    this.#sessions.delete(batch.session)
    this.#sessions.set(batch.session, session)
    const numbers = batch.commands.map((_, i) => batch.number + i)
    const isNew = batch.number >= session.floor && !numbers.some((number) => session.executed.has(number))
    if (isNew) for (const number of numbers) session.executed.add(number)
    session.floor = Math.max(session.floor, batch.settledBelow)
    session.answers = session.answers.filter(({ end }) => end > session.floor)
    return isNew
  }

  #execute(batch: Batch, seq: number): void {
    const answers = this.#sessions.get(batch.session)?.answers ?? []
    const bytesLeft = this.#limits.answerBytesMax - answers.reduce((sum, { bytes }) => sum + bytes, 0)
    const answer = { end: batch.number + batch.commands.length, bytes: 0 }
    answers.push(answer)
    for (const [index, command] of batch.commands.entries()) {
      if (answer.bytes >= bytesLeft) {
        answer.bytes += POSTPONED_BYTES
        continue
      }
      const refusalBytes = this.#throttle(batch.client)
      const method = batch.methods[command.method]
      const definition = method && this.#definitions.get(method.type)
      const member = method && definition?.members.get(method.member)
      if (definition === undefined || member === undefined) {
        answer.bytes += refusalBytes
        continue
      }
      const { key } = command
      const stuck =
        refusalBytes > 0 ? undefined : this.#verdicts.gate.admit(definition.type, key, member.name)
      const isRefused = refusalBytes > 0 || stuck !== undefined
      if (isRefused && this.#storedOutputOf({ definition, member, key }, command.args) === undefined) {
        answer.bytes += stuck === undefined ? refusalBytes : encodeRefusedOutcome("Stuck", stuck).length
        continue
      }
      const trace = commandTraceOf(batch, command)
      const id = trace === undefined ? `${seq}/${index}` : decodeCommandIdFromTraceparent(trace)
      const { client: caller, session, number: first } = batch
      const position = { log: "log", seq, index, nowMs: this.#nowMs, caller, session, number: first + index }
      const output = this.#call({ definition, member, key }, command.args, position, trace)
      answer.bytes += encodeOutput(output ?? { threw: "Stuck" }, { definition, member, key }).length
      if (output === undefined) continue
      const executions = this.executions.get(id) ?? []
      this.executions.set(id, [...executions, { seq, index, member: member.name, key, output }])
    }
  }

  /** Returns undefined if a callee is in quarantine. The client is told that nothing was executed. */
  #call(
    target: Target,
    payload: Uint8Array,
    position: CommandPosition,
    trace: string | undefined,
  ): CallOutput | undefined {
    const { type, messaging, hasTransactions } = target.definition
    const { output, actions, refusal: reason } = this.#runOnce(target, payload, position)
    if (reason === "Stuck") return undefined
    if ((messaging || hasTransactions) && actions !== undefined)
      this.#messaging?.outbox.record({ type, key: target.key, trace, hops: 0 }, actions)
    return bareOutputOf(target.definition, output)
  }

  /** Runs a method, unless the call's idempotency key has a result. The keys outlive a deleted actor. */
  #runOnce(target: Target, payload: Uint8Array, position: CommandPosition): MethodResult {
    const [name, stored] = [keyNameOf(target, payload), this.#storedOutputOf(target, payload)]
    if (stored !== undefined) return { output: stored, actions: undefined }
    const result = this.#run(target, payload, position)
    if (name === undefined || result.refusal !== undefined) return result
    this.#answers.set(name, { output: result.output, atMs: position.nowMs })
    return result
  }

  #storedOutputOf(target: Target, payload: Uint8Array): CallOutput | undefined {
    const before = this.#answers.get(keyNameOf(target, payload) ?? "")
    return before !== undefined && this.#nowMs - before.atMs < IDEMPOTENCY_TTL_MS ? before.output : undefined
  }

  #handle(delivery: Delivery, seq: number): DeliveryResult {
    const { type, key, member: name, args } = delivery.message
    const [definition, message] = [this.#definitions.get(type), receivedMessageOf(delivery)]
    const member = definition && findMethod(definition, name, message)
    // the checkers read the dead letters of the replicas
    if (definition === undefined || member === undefined) return refusal("UnknownMethod", "")
    const stuck = this.#verdicts.gate.admit(type, key, name)
    if (stuck !== undefined && this.#storedOutputOf({ definition, member, key }, args) === undefined)
      return {
        actions: undefined,
        failure: { code: "Stuck", detail: stuck },
        outcome: encodeRefusedOutcome("Stuck", stuck),
      }
    const denial = messageDenialReason(member, message)
    if (denial !== undefined) return refusal("Forbidden", denial)
    const position = {
      log: "log",
      seq,
      index: 0,
      nowMs: this.#nowMs,
      caller: "",
      session: 0,
      number: 0,
      message,
    }
    const { output, actions, refusal: reason } = this.#runOnce({ definition, member, key }, args, position)
    if (reason !== undefined) return refusal(reason, "")
    return { actions, failure: undefined, outcome: encodeOutput(output, { definition, member, key }) }
  }

  /** Runs a method, and checks the invariants. There are no effects for a query, or if the command is undone. */
  #run(target: Target, payload: Uint8Array, origin: CommandPosition): MethodResult {
    const [{ definition, member, key }, { seq, message }] = [target, origin]
    const args = (): ReadonlyArray<CanonicalValue> => {
      const sent = decode(payload, member.form) as CallPayload // encoded by our own client or actor
      return "args" in sent ? sent.args : sent
    }
    const position = { ...origin, routes: this.#messaging?.outbox.routes, secret: this.#secret }
    const result = member.transaction
      ? this.#transact(target, args(), position)
      : this.#invoke(target, args(), position)
    const sender = message && showActor(message.sender)
    this.#addStep({
      seq,
      type: definition.type,
      key,
      member: member.name,
      args,
      sender,
      output: result.output,
      isRefused: result.refusal !== undefined,
    })
    return result
  }

  #invoke(target: Target, args: ReadonlyArray<CanonicalValue>, position: CommandPosition): MethodResult {
    const [{ definition, member, key }, context] = [target, this.#context]
    const [name, keepsFailures] = [actorNameOf(definition.type, key), definition.onError === "keep"]
    const stored = this.#actors.get(name) ?? new definition.actorClass()
    const actor = (member.kind === "query" && copyOfActor(definition, stored)) || stored // a query changes nothing
    const before = keepsFailures && this.#actors.has(name) ? copyOfActor(definition, actor) : undefined
    let hasOverflowed = false
    context.begin(
      { ...position, hasOpenRuns: this.#partition.hasOpenRuns?.(target) === true },
      target,
      target,
    )
    const given = withContext(member, args, CommandContext.argumentOf(context))
    const output = outcomeOf(
      definition,
      () => runAsCommand(context, () => callMethodWithRollback(definition, member, actor, given)),
      (error) => (hasOverflowed = isStackOverflow(error)),
    )
    context.end()
    const actions = context.takeActions()
    if (hasOverflowed && before !== undefined) this.#actors.set(name, before)
    if (actor !== stored && !isDeepStrictEqual(actor, copyOfActor(definition, stored)))
      return { output: { threw: QUERY_CHANGED, data: null }, actions: undefined }
    const isKept = "returned" in output || (keepsFailures && !hasOverflowed)
    if (!isKept || member.kind === "query") return { output, actions: undefined }
    if (isDeleting(actions)) this.#actors.delete(name)
    else if (member.workflow === undefined) this.#actors.set(name, actor)
    return { output, actions }
  }

  #transact(target: Target, args: ReadonlyArray<CanonicalValue>, position: CommandPosition): MethodResult {
    const transaction = new ReferenceTransaction(this.#partition, position)
    let [actions, reason]: [MethodResult["actions"], MethodResult["refusal"]] = [undefined, undefined]
    const output = outcomeOf(
      target.definition,
      () => {
        const done = runGuarded(transaction.ambient, () => transaction.run(target, args))
        if (target.member.kind === "command") actions = done.actions
        return done.result
      },
      (error) => (reason = error instanceof TransactionRefused ? error.name : undefined),
    )
    this.transactionEnds.push("threw" in output ? output.threw : "returned")
    for (const { definition, member, key, caller, ...call } of transaction.commands)
      if (caller !== undefined)
        this.#addStep({
          seq: position.seq,
          type: definition.type,
          key,
          member: member.name,
          args: () => call.args,
          sender: showActor({ type: caller.definition.type, key: caller.key }),
          output: { returned: call.result },
        })
    return { output, actions, refusal: reason }
  }

  /** A transaction's steps are added after its end, so the invariants need not hold inside it. */
  #addStep(step: ReferenceStep): void {
    const [{ seq, type, key }, actor] = [step, this.actorOf(step)]
    this.steps.push(step)
    for (const [invariant, holds] of this.#invariants)
      if (actor !== undefined && !holds(actor)) this.broken.push({ invariant, seq, type, key })
  }
}

interface MethodResult {
  readonly output: CallOutput
  readonly actions: ReadonlyArray<Action> | undefined
  /** Set if replicas refuse a transaction. */
  readonly refusal?: string | undefined
}

interface SessionState {
  readonly client: ClientId
  floor: number
  readonly executed: Set<number>
  /**
   * One item for each batch whose results the client has not yet confirmed receiving. `end` is the batch's
   * last command number plus one, and `bytes` is the encoded size of the batch's results.
   */
  answers: Array<{ readonly end: number; bytes: number }>
}

/** A command's decoded arguments, wrapped in an object if the call has an idempotency key. */
type CallPayload =
  | ReadonlyArray<CanonicalValue>
  | { readonly args: ReadonlyArray<CanonicalValue>; readonly key: string }

/** How long an actor retains the result of a call with an idempotency key. */
const IDEMPOTENCY_TTL_MS = 24 * 3_600_000

/**
 * Size in bytes of the placeholder result that a replica returns when it postpones a command instead of
 * executing it. Replicas retain each client's results until the client confirms receipt. While those retained
 * results exceed their size limit, replicas postpone that client's commands.
 */
const POSTPONED_BYTES = 3

/** Names a call's idempotency key together with its actor. Undefined if the call has none. */
function keyNameOf({ definition, key }: Target, payload: Uint8Array): string | undefined {
  const sent = decode(payload) as CallPayload // encoded by our own client or actor
  return "key" in sent ? JSON.stringify([definition.type, key, sent.key]) : undefined
}

function refusal(code: string, detail: string): DeliveryResult {
  return { actions: undefined, failure: undefined, outcome: failureOutcome(code, detail) }
}

const QUERY_CHANGED = "QueryChangedState"

/** Encodes a call's outcome as the replicas do. */
function encodeOutput(output: CallOutput, { definition: { onError, values }, member }: Target): Uint8Array {
  if ("returned" in output) return encodeSettled({ value: output.returned }, undefined, values.wire)
  const writer = new ByteWriter(128)
  const isRefused = output.threw === QUERY_CHANGED
  if (isRefused) writer.raw(encodeRefusedOutcome(QUERY_CHANGED, queryChangedDetailOf(member)))
  else writeThrownErrorOutcome(writer, output.threw, output.data ?? null, values.wire)
  const isUndone =
    isRefused || member.transaction !== undefined || (member.kind === "command" && onError !== "keep")
  if (isUndone) markOutcomeRolledBack(writer, 0)
  return writer.take()
}

function showActor({ type, key }: { readonly type: string; readonly key: string }): string {
  return `${type}(${JSON.stringify(key)})`
}

/** Runs a method and returns a deep copy of its result, because the actor may mutate its objects later. */
function outcomeOf(
  { values }: ActorDefinition,
  run: () => unknown,
  onError?: (error: unknown) => void,
): CallOutput {
  try {
    return { returned: wireCopyOf(run(), values) }
  } catch (error) {
    onError?.(error)
    if (error instanceof ActorError) return { threw: error.code, data: wireCopyOf(error.data, values) }
    return { threw: error instanceof Error ? error.name : "NonError", data: null }
  }
}

function bareOutputOf({ values }: ActorDefinition, output: CallOutput): CallOutput {
  return "returned" in output
    ? { returned: bareCopyOf(output.returned, values) }
    : { ...output, data: bareCopyOf(output.data, values) }
}

function proposedSecretIn(entry: Entry): Digest | undefined {
  const envelope = STATE_MACHINE_ENTRIES.read(entry)
  return envelope?._tag === "Secret" ? envelope.secret : undefined
}

function tryDecode(payload: Uint8Array): Envelope | undefined {
  try {
    return decodeEnvelope(payload)
  } catch {
    return undefined // not an envelope: every replica ignores it
  }
}
