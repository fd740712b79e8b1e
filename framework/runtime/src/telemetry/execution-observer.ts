import { randomUUID } from "node:crypto"
import {
  type ActorDefinition,
  type ActorLogLine,
  type CallerIdentityMode,
  type CommandIdentity,
  type CommandObserver,
  type CommandTraceHandle,
  EXPIRE_METHOD,
  isSampled,
  KEYS_METHOD,
  STATE_METHOD,
  senderIdOf,
  type RunProgress,
  type TracedCommand,
  type TracedRun,
} from "@lockstep/actor"
import { callerNameOfClientId, decodeOutcomes, isSuccessOutcome } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { type Attributes, context, type Context, ROOT_CONTEXT, trace, TraceFlags } from "@opentelemetry/api"
import type { AttemptEnding, AttemptObservation, EffectRequest } from "../effects/effect-runner.ts"
import { formatError, type HostEvent } from "../reports/host-event.ts"
import type { ActivityRecorder } from "./activity/activity-recorder.ts"
import type { ExecutedCall, ExecutionIdentity } from "../reports/activity-report.ts"
import { errorTypeOf } from "./call-attributes.ts"
import { ActorLogWriter } from "./logs/actor-log.ts"
import type { ReplicaLocation } from "./replica-location.ts"
import { isTimer } from "./traces/handler-span.ts"
import { derivedTraceparent, isDevServer } from "./traces/dev-server.ts"
import type { CommandTrace, ExecutionTracer } from "./traces/execution-tracer.ts"
import { decodeTraceContext } from "./traces/traceparent.ts"

interface ExecutionObserverOptions {
  readonly place: ReplicaLocation
  readonly connection: Pick<Connection, "server">
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly traceKeys: boolean
  readonly activity: ActivityRecorder
  /** Returns the parts of the replica, which are created after its observer. */
  readonly parts: () => {
    readonly callers: CallerIdentityMode
    readonly inspection: {
      readonly witness: { called(index: number, callee: CommandIdentity): void } | undefined
    }
  }
  readonly onEvent: (event: HostEvent) => void
}

const STACK_LENGTH_MAX = 8192
/** A client chooses the names in a refused call, and a method the code of its error. */
const NAME_LENGTH_MAX = 256

/** Passes the commands that one replica executes in one partition to its tracer, its log and the console. */
export class ExecutionObserver implements CommandObserver {
  readonly #tracer: ExecutionTracer
  readonly #options: ExecutionObserverOptions
  readonly #activity: ActivityRecorder
  readonly #log: ActorLogWriter
  readonly #isDev: boolean
  /** The imports that have not been reported yet, by class. */
  readonly #imports = new Map<string, { created: number; changed: number }>()

  constructor(tracer: ExecutionTracer, options: ExecutionObserverOptions) {
    const { place, traceKeys, onEvent } = options
    this.#tracer = tracer
    this.#options = options
    this.#activity = options.activity
    this.#isDev = isDevServer(options.connection)
    this.#log = new ActorLogWriter({ place, traceKeys, onEvent })
  }

  get isWatching(): boolean {
    return this.#activity.isWatched
  }

  count(type: string, key: string, member: string, orderedMs: number | undefined): boolean {
    if (isBuiltIn(member)) return false
    const { partition } = this.#options.place
    this.#activity.actors.count(partition, type, key)
    return this.#activity.isRecording && this.#activity.count(orderedMs ?? Date.now(), partition)
  }

  begin(command: TracedCommand): CommandTraceHandle {
    if (!this.#activity.isRecording || isBuiltIn(command.member))
      return new Execution(this.#tracer.begin(command))
    const id = this.#executionIdOf(command)
    const [timeMs, startMs] = [command.orderedMs ?? Date.now(), performance.now()]
    const waitedMs = Math.max(0, Date.now() - timeMs)
    const spans = this.#traceWatched(command, id)
    const identity = this.#identityOf(command, { id, timeMs, context: spans.context })
    return new Execution(spans, (result) => {
      const durationMs = performance.now() - startMs
      const call = { ...identity, kind: this.#kindOf(command), durationMs, ...result }
      this.#activity.addCall(call, waitedMs + durationMs)
    })
  }

  beginCall(call: CommandIdentity, index: number | undefined): CommandTraceHandle | undefined {
    if (index !== undefined) this.#options.parts().inspection.witness?.called(index, call)
    const spans = running && this.#tracer.beginCall(call, running.spans)
    return spans && new Execution(spans, undefined, running)
  }

  runUntraced<Result>(command: () => Result, sent?: string): Result {
    return this.#tracer.runUntraced(command, sent)
  }

  progressed(run: TracedRun, progress: RunProgress): void {
    this.#tracer.runs.progressed(run, progress)
  }

  batchBegins(seq: number, orderedMs: number): void {
    this.#tracer.batchBegins(seq, orderedMs)
  }

  batchEnds(outcomes: Uint8Array, count: number): void {
    this.#tracer.batchEnds(outcomes, count)
  }

  log(command: CommandIdentity, line: ActorLogLine, handle?: CommandTraceHandle): void {
    if (command.runTrace !== undefined) return this.#logInRun(command, line)
    const outer = executionOf(handle)?.spans.context ?? ROOT_CONTEXT
    // The method may have started a span of its own.
    const inner = context.active()
    const within = outer !== ROOT_CONTEXT && traceIdOf(inner) === traceIdOf(outer) ? inner : outer
    if (this.#isDev) trace.getSpan(within)?.addEvent("log", logEventOf(line))
    this.#log.write(command, line, within)
  }

  threw(command: CommandIdentity, error: unknown, handle?: CommandTraceHandle): void {
    const span = command.runTrace === undefined ? undefined : this.#tracer.beginResumption(command)
    const execution = command.runTrace === undefined ? executionOf(handle) : undefined
    const stack = formatError(error).slice(0, STACK_LENGTH_MAX)
    const found = {
      id: this.#executionIdOf(command),
      timeMs: Date.now(),
      context: span?.context ?? execution?.spans.context,
    }
    this.#activity.addError({ ...this.#identityOf(command, found), stack })
    const { name, message } = error instanceof Error ? error : { name: "NonError", message: stack }
    execution?.fail({ name, message, stack })
    span?.end({ kind: "failed", error })
  }

  written(...[{ type, key }, { isNew, edited }]: Parameters<NonNullable<CommandObserver["written"]>>): void {
    if (edited !== undefined)
      return this.#options.onEvent({ event: "actor-edited", type, key, fields: edited })
    if (this.#imports.size === 0) queueMicrotask(() => this.#reportImports())
    const counts = this.#imports.get(type) ?? { created: 0, changed: 0 }
    counts[isNew ? "created" : "changed"]++
    this.#imports.set(type, counts)
  }

  #reportImports(): void {
    for (const [type, counts] of this.#imports)
      this.#options.onEvent({ event: "actors-imported", type, ...counts })
    this.#imports.clear()
  }

  /** Starts the span of an effect's attempt. A failed attempt goes to the log, and to the console's errors. */
  beginEffect(request: EffectRequest): AttemptObservation {
    const { id, attempt, name, origin } = request
    const span = this.#tracer.beginEffect(request)
    const end = (ending: AttemptEnding): void => {
      span.end(ending)
      if (ending.kind !== "failed") return
      const stack = formatError(ending.error).slice(0, STACK_LENGTH_MAX)
      const { type, key, member: method } = origin
      const caller = `effect ${name}, attempt ${attempt}`.slice(0, NAME_LENGTH_MAX)
      const found = { id: `${randomUUID()}/${id}`, timeMs: Date.now(), traceId: traceIdOf(span.context) }
      this.#activity.addError({
        ...found,
        type,
        key: key.slice(0, 4 * NAME_LENGTH_MAX),
        method,
        caller,
        stack,
      })
      const { partition } = this.#options.place
      const failed = { target: `${type}/${method}`, effect: name, id, attempt, error: stack }
      this.#options.onEvent({
        event: "effect-failed",
        partition,
        ...failed,
        ...(found.traceId && { traceId: found.traceId }),
      })
    }
    const command = { ...origin, seq: 0, id, client: "" }
    const log = (line: ActorLogLine): void => {
      if (this.#isDev) trace.getSpan(span.context)?.addEvent("log", logEventOf(line))
      this.#log.write(command, line, span.context)
    }
    return { run: span.run, log, end }
  }

  /** A run's span is never open. Under `lockstep dev` a line gets its own, because the page shows only spans. */
  #logInRun(command: CommandIdentity, line: ActorLogLine): void {
    const span = this.#isDev ? this.#tracer.beginResumption(command) : undefined
    if (span !== undefined) trace.getSpan(span.context)?.addEvent("log", logEventOf(line))
    span?.end({ kind: "returned" })
    const { runTrace = "" } = command
    this.#log.write(command, line, (isSampled(runTrace) && decodeTraceContext(runTrace)) || ROOT_CONTEXT)
  }

  #traceWatched(command: TracedCommand, id: string): CommandTrace {
    if (isSampled(command.trace) || !this.#isDev) return this.#tracer.begin(command)
    return this.#tracer.begin({ ...command, trace: derivedTraceparent(id) })
  }

  /** Outside the log, a command's id is not unique: a repeated call has it too. */
  #executionIdOf({ seq, id }: CommandIdentity): string {
    const { group, partition } = this.#options.place
    return seq === 0 ? randomUUID() : `${group}/${partition}/${seq}/${id}`
  }

  #identityOf(
    { type, member, key, client, message }: CommandIdentity,
    found: { readonly id: string; readonly timeMs: number; readonly context: Context | undefined },
  ): ExecutionIdentity {
    const name = this.#options.parts().callers === "named" ? callerNameOfClientId(client) : undefined
    return {
      id: found.id,
      timeMs: found.timeMs,
      type: type.slice(0, NAME_LENGTH_MAX),
      key: key.slice(0, 4 * NAME_LENGTH_MAX),
      method: member.slice(0, NAME_LENGTH_MAX),
      caller: message === undefined ? (name ?? client) : senderIdOf(message),
      traceId: found.context && traceIdOf(found.context),
    }
  }

  #kindOf({ type, member, message }: TracedCommand): ExecutedCall["kind"] {
    if (message !== undefined) return isTimer(message) ? "timer" : "message"
    return this.#options.definitions.get(type)?.members.get(member)?.kind ?? "command"
  }
}

type ExecutionResult = Pick<ExecutedCall, "outcome" | "code">

/** The execution whose synchronous part is running. */
let running: Execution | undefined

class Execution implements CommandTraceHandle {
  readonly spans: CommandTrace
  readonly #onEnd: ((result: ExecutionResult) => void) | undefined
  readonly #caller: Execution | undefined
  #hasFailed = false

  constructor(spans: CommandTrace, onEnd?: (result: ExecutionResult) => void, caller?: Execution) {
    this.#caller = caller
    this.spans = spans
    this.#onEnd = onEnd
  }

  get span(): string | undefined {
    return this.spans.span
  }

  run<Result>(command: () => Result): Result {
    return runAs(this, command)
  }

  fail(exception: Parameters<CommandTrace["fail"]>[0]): void {
    this.#hasFailed = true
    this.spans.fail(exception)
    this.#caller?.fail(exception) // no caller in a transaction can handle an exception
  }

  end(encoded: Uint8Array): void {
    this.#onEnd?.(this.#resultOf(encoded))
    this.spans.end(encoded)
  }

  #resultOf(encoded: Uint8Array): ExecutionResult {
    const [failure] = isSuccessOutcome(encoded) ? [] : decodeOutcomes(encoded, 1)
    if (failure === undefined) return { outcome: "returned" }
    const code = errorTypeOf(failure)?.slice(0, NAME_LENGTH_MAX)
    return { outcome: failure._tag === "Refused" ? "refused" : this.#hasFailed ? "failed" : "threw", code }
  }
}

function runAs<Result>(execution: Execution, command: () => Result): Result {
  const before = running
  running = execution
  try {
    return execution.spans.run(command)
  } finally {
    running = before
  }
}

function executionOf(handle: CommandTraceHandle | undefined): Execution | undefined {
  return handle instanceof Execution ? handle : running
}

function logEventOf({ level, message, fields }: ActorLogLine): Attributes {
  return { level, message, ...(Object.keys(fields).length > 0 && { fields: JSON.stringify(fields) }) }
}

function isBuiltIn(member: string): boolean {
  return member === KEYS_METHOD.name || member === EXPIRE_METHOD || member === STATE_METHOD.name
}

/** Returns undefined unless the context belongs to a sampled trace. */
function traceIdOf(within: Context): string | undefined {
  const span = trace.getSpanContext(within)
  return span !== undefined && (span.traceFlags & TraceFlags.SAMPLED) !== 0 ? span.traceId : undefined
}
