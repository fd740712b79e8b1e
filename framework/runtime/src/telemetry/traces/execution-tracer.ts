import {
  type ActorDefinition,
  type CommandIdentity,
  type CommandTraceHandle,
  handlerTraceOf,
  isSampled,
  type TracedCommand,
} from "@lockstep/actor"
import { ActorError, type ClientId, decodeOutcomes, digest, isSuccessOutcome } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import {
  type Attributes,
  context,
  type Context,
  createContextKey,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
} from "@opentelemetry/api"
import {
  RetroactiveCommandTracer,
  type CommandSpans,
  type CommandToTrace,
} from "./unsampled/retroactive-spans.ts"
import {
  exemptSpanFromDeterminismGuard,
  exemptTracerFromDeterminismGuard,
  parentOf,
  runInCommandContext,
} from "./in-commands.ts"
import { errorTypeOf } from "../call-attributes.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, MESSAGING_SYSTEM, SPANS } from "../names.ts"
import { locationAttributes, messagingDestinationOf, type ReplicaLocation } from "../replica-location.ts"
import { type AttemptEnding, type EffectRequest, summarizeError } from "../../effects/effect-runner.ts"
import { handlerSpanOf, markFailedHandler, rememberSender } from "./handler-span.ts"
import type { ReplicationTracer } from "./replication-tracer.ts"
import { RunTracer } from "./run-tracer.ts"
import type { DerivedSpan } from "./derived-span.ts"
import { decodeTraceContext } from "./traceparent.ts"
import { formatError } from "../../reports/host-event.ts"
import { hideSecrets } from "../../reports/secrets.ts"
import { hideKeys } from "../../reports/key-filter.ts"

/** Creates the `process` and `apply` spans for the traced commands and messages that one replica executes. */
export class ExecutionTracer {
  readonly runs: RunTracer
  readonly #options: ExecutionTracerOptions
  readonly #destination: string
  readonly #callAttributes: Attributes
  readonly #attributes: Attributes
  readonly #retroactiveSpans: RetroactiveCommandTracer
  readonly #replications: ReplicationTracer

  constructor(options: ExecutionTracerOptions, replications: ReplicationTracer) {
    const { mode, definitions, build, traceKeys, share, ...place } = options
    this.#options = options
    this.#replications = replications
    const { template, destination } = messagingDestinationOf(mode, place)
    this.#destination = destination
    this.#callAttributes = {
      [ATTRIBUTES.messagingSystem]: MESSAGING_SYSTEM,
      [ATTRIBUTES.messagingOperation]: "process",
      [ATTRIBUTES.messagingOperationType]: "process",
      [ATTRIBUTES.messagingTemplate]: template,
      [ATTRIBUTES.messagingDestination]: this.#destination,
    }
    this.#attributes = {
      ...locationAttributes(place),
      [ATTRIBUTES.mode]: mode.kind,
      [ATTRIBUTES.build]: build.slice(0, 8),
    }
    this.runs = new RunTracer({ attributes: this.#attributes, traceKeys, share })
    this.#retroactiveSpans = new RetroactiveCommandTracer(
      (type, member) => definitions.get(type)?.members.has(member) === true,
      (command, startTime) => this.#start(command, startTime),
    )
  }

  runUntraced<Result>(command: () => Result, sent?: string): Result {
    return context.with(sent ? new UnsampledContext(sent) : UNTRACED_CONTEXT, command)
  }

  begin(command: TracedCommand): CommandTrace {
    const { trace: sent, message } = command
    if (!isSampled(sent)) return this.#unsampled(message ? handlerTraceOf(sent, message) : sent)
    const started = this.#start(command)
    return started === undefined ? UNTRACED : new RunningCommand(started, command)
  }

  /** Starts the span of a call that a transaction makes. Returns undefined unless the transaction has a span. */
  beginCall({ type, member, key }: CommandIdentity, caller: CommandTrace): CommandTrace | undefined {
    const parent = caller.context === ROOT_CONTEXT ? undefined : parentOf(undefined)
    if (parent === undefined) return undefined
    const attributes = this.#options.traceKeys ? { [ATTRIBUTES.actorKey]: key } : {}
    const span = trace
      .getTracer(INSTRUMENTATION_SCOPE)
      .startSpan(SPANS.apply(type, member), { attributes }, parent)
    const inside = trace.setSpan(parent, exemptSpanFromDeterminismGuard(span))
    return {
      context: inside,
      span: undefined,
      run: (call) => runInCommandContext(inside, call),
      fail: (thrown) => markException([span], thrown),
      end(encoded) {
        const [outcome] = isSuccessOutcome(encoded) ? [] : decodeOutcomes(encoded, 1)
        const errorType = outcome && errorTypeOf(outcome)
        if (errorType !== undefined) span.setAttribute(ATTRIBUTES.errorType, errorType)
        span.end()
      },
    }
  }

  beginEffect({ id, attempt, name, origin }: EffectRequest): RunSpan {
    const attributes = { [ATTRIBUTES.effectId]: id, [ATTRIBUTES.effectAttempt]: attempt }
    return this.#startInRun(SPANS.effect(name), origin, attributes)
  }

  /** Starts a span for an exception or a log line of a workflow's own code. */
  beginResumption({ type, member, key, seq, runTrace = "" }: CommandIdentity): RunSpan {
    const run = { type, member, key, trace: runTrace }
    return this.#startInRun(SPANS.resume(type, member), run, { [ATTRIBUTES.logSeq]: seq })
  }

  batchBegins(seq: number, orderedMs: number): void {
    this.#retroactiveSpans.batchBegins(seq, orderedMs)
  }

  batchEnds(outcomes: Uint8Array, count: number): void {
    this.#retroactiveSpans.batchEnds(outcomes, count)
  }

  /**
   * Handles a client's request to create spans for commands that this replica has already executed without
   * tracing them. The client sends the request when the replicas' votes on those commands disagreed. See
   * {@link RetroactiveCommandTracer}.
   */
  handleNotice(notice: Uint8Array, reply: (to: ClientId, bytes: Uint8Array) => void): void {
    this.#retroactiveSpans.handleNotice(notice, reply)
  }

  #unsampled(sent: string): CommandTrace & RunSpan {
    return { ...UNTRACED, run: (code) => this.runUntraced(code, sent) }
  }

  #startInRun(name: string, run: Omit<EffectRequest["origin"], "run">, own: Attributes): RunSpan {
    if (!isSampled(run.trace)) return this.#unsampled(run.trace)
    const parent = decodeTraceContext(run.trace)
    if (parent === undefined) return UNTRACED
    const attributes = {
      ...this.#attributes,
      ...own,
      [ATTRIBUTES.workflow]: SPANS.call(run.type, run.member),
      ...(this.#options.traceKeys && { [ATTRIBUTES.actorKey]: run.key }),
    }
    return startRunSpan(name, attributes, parent)
  }

  /** Starts a command's spans. `startTime` is in Unix epoch milliseconds and defaults to now. */
  #start(
    { trace: sent, type, member, key, seq, orderedMs, kind, message }: CommandToTrace,
    startTime?: number,
  ): StartedSpans | undefined {
    const { replica, definitions, traceKeys, share } = this.#options
    const handler = message && handlerSpanOf({ trace: sent, type, member, replica }, message)
    const parent = decodeTraceContext(handler?.parent ?? sent)
    if (parent === undefined) return undefined
    const own =
      traceKeys && key !== undefined ? { ...this.#attributes, [ATTRIBUTES.actorKey]: key } : this.#attributes
    const attributes: Attributes = { ...(handler?.attributes ?? this.#callAttributes), ...own }
    if (seq > 0) attributes[ATTRIBUTES.logSeq] = seq
    if (orderedMs !== undefined)
      attributes[ATTRIBUTES.applyLag] = Math.max(0, (startTime ?? Date.now()) - orderedMs) / 1000
    const tracer = trace.getTracer(INSTRUMENTATION_SCOPE)
    exemptTracerFromDeterminismGuard(tracer)
    const time = startTime === undefined ? {} : { startTime }
    const process = tracer.startSpan(
      handler?.name ?? SPANS.process(this.#destination),
      { kind: SpanKind.CONSUMER, attributes, ...time, ...(handler && { links: handler.links }) },
      parent,
    )
    if (kind === "command" && handler === undefined)
      this.#replications.executing(sent, trace.setSpan(parent, process))
    const apply = tracer.startSpan(
      SPANS.apply(type, member),
      { kind: SpanKind.INTERNAL, ...time },
      trace.setSpan(parent, process),
    )
    if (definitions.get(type)?.messaging === true && process.isRecording())
      rememberSender({ replica, trace: handler?.parent ?? sent, type, key }, process)
    const cause = process.isRecording() ? handler?.cause : undefined
    return {
      process,
      apply: exemptSpanFromDeterminismGuard(apply),
      inside: trace.setSpan(parent, apply),
      endCause:
        cause && (() => share({ endMs: Date.now(), ...cause, attributes: { ...cause.attributes, ...own } })),
    }
  }
}

interface StartedSpans extends CommandSpans {
  /** Makes the parent of a handler's span. */
  readonly endCause: (() => void) | undefined
}

/** The replica to trace and the actor classes it hosts. */
type ExecutionTracerOptions = ReplicaLocation & {
  readonly mode: ReplicationMode
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** The digest that identifies the replica's build. */
  readonly build: string
  /** Whether spans include the actor's key. */
  readonly traceKeys: boolean
  /** Receives the spans that every replica makes if it executes the same work. */
  readonly share: (span: DerivedSpan) => void
}

/** The spans of one running command. */
export interface CommandTrace extends CommandTraceHandle {
  /** The context whose active span is `apply`. */
  readonly context: Context
  /** Marks the spans as failed by an unexpected exception. */
  fail(exception: { readonly name: string; readonly message: string; readonly stack: string }): void
}

class RunningCommand implements CommandTrace {
  readonly context: Context
  readonly span: string | undefined
  readonly #process: Span
  readonly #apply: Span
  readonly #message: TracedCommand["message"]
  readonly #endCause: StartedSpans["endCause"]

  constructor({ process, apply, inside, endCause }: StartedSpans, { message }: TracedCommand) {
    this.#endCause = endCause
    this.#message = message
    this.span = process.isRecording() ? process.spanContext().spanId : undefined
    this.#process = process
    this.#apply = apply
    this.context = inside
  }

  run<Result>(command: () => Result): Result {
    return runInCommandContext(this.context, command)
  }

  fail(thrown: Parameters<CommandTrace["fail"]>[0]): void {
    markException([this.#apply, this.#process], thrown)
  }

  end(outcome: Uint8Array): void {
    this.#apply.end()
    this.#process.setAttribute(ATTRIBUTES.outputDigest, digest(outcome))
    if (this.#message !== undefined) markFailedHandler(this.#process, this.#message, outcome)
    this.#process.end()
    this.#endCause?.()
  }
}

/** Records the exception in the first span, and marks all of them as failed. */
function markException(spans: ReadonlyArray<Span>, thrown: Parameters<CommandTrace["fail"]>[0]): void {
  const { name, message, stack } = thrown
  // User code can put any value into an error's message.
  const texts = {
    message: typeof message === "string" ? hideKeys(message) : "",
    stack: stack && hideKeys(stack),
  }
  const exception = { name, ...hideSecrets(texts) }
  spans[0]?.recordException(exception)
  for (const span of spans) {
    span.setAttribute(ATTRIBUTES.errorType, exception.name)
    span.setStatus({ code: SpanStatusCode.ERROR, message: exception.message })
  }
}

/**
 * A trace context that suppresses span creation. Untraced commands run in this context, because each span
 * that they create would otherwise start its own trace. The context key is the one that `@opentelemetry/core`
 * uses to suppress tracing.
 */
const UNTRACED_CONTEXT = ROOT_CONTEXT.setValue(
  createContextKey("OpenTelemetry SDK Context Key SUPPRESS_TRACING"),
  true,
)

/** The context of an unsampled command or effect. Most never read it, so it is decoded on first use. */
class UnsampledContext implements Context {
  #inner: Context | string

  constructor(inner: Context | string) {
    this.#inner = inner
  }

  getValue(key: symbol): unknown {
    return this.#context.getValue(key)
  }

  setValue(key: symbol, value: unknown): Context {
    return new UnsampledContext(this.#context.setValue(key, value))
  }

  /** A span with the option `root` deletes its parent. It must not escape the caller's decision. */
  deleteValue(key: symbol): Context {
    const rest = this.#context.deleteValue(key)
    return trace.getSpan(rest) === undefined ? UNTRACED_CONTEXT : new UnsampledContext(rest)
  }

  get #context(): Context {
    if (typeof this.#inner === "string") this.#inner = decodeTraceContext(this.#inner) ?? UNTRACED_CONTEXT
    return this.#inner
  }
}

/**
 * A no-op observer for a command whose caller sent no valid trace context. It runs the command with span
 * creation suppressed.
 */
const UNTRACED: CommandTrace & RunSpan = {
  context: ROOT_CONTEXT,
  fail: () => undefined,
  span: undefined,
  run: (command) => context.with(UNTRACED_CONTEXT, command),
  end: () => undefined,
}

/** A span in the trace of a workflow's run, such as that of an effect's attempt. */
interface RunSpan {
  /** The context in which the span is active. */
  readonly context: Context
  readonly run: <Result>(effect: () => Result) => Result
  readonly end: (ending: AttemptEnding) => void
}

function startRunSpan(name: string, attributes: Attributes, parent: Context): RunSpan {
  const span = trace
    .getTracer(INSTRUMENTATION_SCOPE)
    .startSpan(name, { kind: SpanKind.INTERNAL, attributes }, parent)
  const inside = trace.setSpan(parent, span)
  const end = (ending: AttemptEnding): void => {
    if (ending.kind !== "returned") {
      const { error } = ending
      const summary = summarizeError(error)
      span.setAttribute(ATTRIBUTES.errorType, error instanceof ActorError ? error.code : summary.name)
      if (ending.kind === "failed") {
        const message = hideKeys(summary.message)
        span.recordException({ ...summary, message, stack: hideKeys(formatError(error)) })
        span.setStatus({ code: SpanStatusCode.ERROR, message })
      }
    }
    span.end()
  }
  return { context: inside, run: (effect) => context.with(inside, effect), end }
}
