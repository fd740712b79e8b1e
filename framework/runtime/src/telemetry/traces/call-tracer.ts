import { type ActorCallTarget, type ActorMethod, KEYS_METHOD } from "@lockstep/actor"
import type { ClientId, GroupName, Partition, ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { LateVote, ReplicationMode } from "@lockstep/replication"
import {
  type Attributes,
  type Context,
  type Span,
  type SpanContext,
  SpanKind,
  trace,
  TraceFlags,
  type Tracer,
} from "@opentelemetry/api"
import { encodeBaggage } from "./baggage.ts"
import { CallSpan, CompactCallSpan, type TracedMethod, type CallSpanSetup } from "./call-span.ts"
import { isDevServer, newDevTraceparent } from "./dev-server.ts"
import { registeredTracer } from "./in-commands.ts"
import { hasSeenNonOpenTelemetrySpan } from "./foreign-span.ts"
import { ATTRIBUTES, MESSAGING_SYSTEM, SPANS, RPC_SYSTEM } from "../names.ts"
import { decodeRetroactiveTraceReply } from "./unsampled/notice.ts"
import { UnfinishedVotingSpanBuffer } from "./unsampled/open-vote-spans.ts"
import { messagingDestinationOf } from "../replica-location.ts"
import { VoteMismatchLogger, type DissentingVoteReport } from "../logs/records.ts"
import { encodeTraceContext } from "./traceparent.ts"
import {
  type FailedCall,
  type CallInEventLoopTurn,
  type UnsampledCallTraceData,
  type SettledCalls,
  UnsampledCalls,
} from "./unsampled/unsampled.ts"

/**
 * The tracing state of one call. It is either the spans that the client created for the call, or only the
 * caller's trace context, which the client forwards to the replicas.
 */
export type CallTrace = CallSpan | CompactCallSpan | PropagatedTrace

/** A call about to be sent, with the caller's trace context. */
export interface OutgoingCall {
  readonly callee: ActorCallTarget
  readonly parent: Context
  /** The call's tracing state. Undefined if the call is not traced. */
  span: CallTrace | undefined
  /** The trace context of an unsampled call, if the call may lead to an outgoing one. */
  unsampledTrace: string | undefined
}

/** A traced call with no local spans. Only the caller's trace context is propagated to the replicas. */
class PropagatedTrace {
  readonly traceContext: string | undefined
  readonly context = undefined

  constructor(traceContext: string | undefined) {
    this.traceContext = traceContext
  }

  sent(): void {
    // No local span to end.
  }

  settled(): void {
    // No local span to end.
  }

  failed(): void {
    // No local span to end.
  }
}

/** Creates the spans for the calls that one client makes to one partition. */
export class CallTracer {
  /**
   * The attributes that are set when a call's span starts, so that samplers can see them. All other
   * attributes are added afterwards, and only if the span is sampled.
   */
  readonly #samplerAttributes: Attributes
  readonly #sampledAttributes: Attributes
  readonly #methods = new Map<ActorMethod, TracedMethod>()
  /** The most recently used entry of `#methods`, cached to avoid a map lookup. */
  #lastMethod: { readonly of: ActorMethod; readonly method: TracedMethod } | undefined
  /** Whether tracing has been active for any call so far. */
  #isTracing = false
  readonly #sending: CallSpanSetup["sending"]
  readonly #baggage: ReadonlyArray<string>
  readonly #traceKeys: boolean
  readonly #isCompact: boolean
  /** Whether the server is that of `lockstep dev`, where calls without a trace get one. */
  readonly #isDev: boolean
  /** Whether commands do no I/O, so that only their messages, events and runs can pass a context on. */
  readonly #isDeterministic: boolean
  readonly #votes = new UnfinishedVotingSpanBuffer()
  readonly #dissents: VoteMismatchLogger
  /**
   * Remembers recent unsampled calls, so that their spans can be created later if a replica's vote disagrees.
   * Undefined in replication modes without voting.
   */
  readonly #unsampled: UnsampledCalls | undefined
  readonly #traceRetroactively = (dissent: DissentingVoteReport): Context | undefined =>
    this.#unsampled?.traceDissent(dissent)

  constructor(partitionClient: {
    readonly mode: ReplicationMode
    readonly group: GroupName
    readonly partition: Partition
    readonly client: ClientId
    readonly replicas: number
    /** Names of the baggage entries to propagate. */
    readonly baggage: ReadonlyArray<string>
    /** Whether spans include the actor's key. */
    readonly traceKeys: boolean
    readonly compactTraces: boolean
    readonly connection?: Pick<Connection, "server">
    /**
     * Sends the partition's replicas a request to create spans for unsampled calls on which their votes
     * disagreed.
     */
    readonly notify: (notice: Uint8Array) => void
  }) {
    const { mode, group, partition, client, replicas, notify } = partitionClient
    this.#baggage = partitionClient.baggage
    this.#traceKeys = partitionClient.traceKeys
    this.#isDev = partitionClient.connection !== undefined && isDevServer(partitionClient.connection)
    this.#isCompact = partitionClient.compactTraces && !this.#isDev
    this.#isDeterministic = mode.traits.executes === "all"
    this.#samplerAttributes = { [ATTRIBUTES.rpcSystem]: RPC_SYSTEM, [ATTRIBUTES.group]: group }
    this.#sampledAttributes = {
      [ATTRIBUTES.mode]: mode.kind,
      [ATTRIBUTES.partition]: partition,
      [ATTRIBUTES.quorumRequired]: mode.traits.decides === "quorum" ? mode.holders : mode.quorum,
      [ATTRIBUTES.replicas]: replicas,
    }
    const { template, destination } = messagingDestinationOf(mode, { group, partition })
    const attributes = {
      [ATTRIBUTES.messagingSystem]: MESSAGING_SYSTEM,
      [ATTRIBUTES.messagingOperation]: "send",
      [ATTRIBUTES.messagingOperationType]: "send",
      [ATTRIBUTES.messagingTemplate]: template,
      [ATTRIBUTES.messagingDestination]: destination,
    }
    this.#sending = { name: SPANS.send(destination), options: { kind: SpanKind.PRODUCER, attributes } }
    this.#dissents = new VoteMismatchLogger({ group, partition })
    if (mode.traits.decides === "votes")
      this.#unsampled = new UnsampledCalls({
        client,
        notify,
        spanSetupFor: (method) => {
          const tracer = registeredTracer()
          return tracer && this.#spanSetupFor(tracer, method)
        },
      })
  }

  /** Starts tracing the calls that were made in one event loop turn. */
  begin(calls: ReadonlyArray<OutgoingCall>, turn: TracedTurn): void {
    this.#follow(calls, turn)
    if (!this.#isDev) return
    for (const made of calls) {
      if (made.span !== undefined || made.callee.member.name === KEYS_METHOD.name) continue
      const traceparent = newDevTraceparent()
      if (traceparent === undefined) return
      // A call that may lead to others stays in its caller's trace, with the tracestate and the baggage.
      made.span = new PropagatedTrace(made.unsampledTrace?.replace(/-\w\w$/m, "-01") ?? traceparent)
    }
  }

  /**
   * Traces the calls as the application's tracer decides.
   *
   * The calls' parent spans are scattered in memory, so the method first reads them all in a separate loop.
   * With 4,096 concurrent callers, this optimisation reduced the cost per call from about 1 µs to about 0.25
   * µs.
   */
  #follow(calls: ReadonlyArray<OutgoingCall>, turn: TracedTurn): void {
    const tracer = registeredTracer()
    if (tracer === undefined && !hasSeenNonOpenTelemetrySpan()) return
    this.#isTracing = true
    const spans = calls.map(({ parent }) => trace.getSpan(parent))
    if (tracer === undefined) {
      for (const [i, made] of calls.entries()) made.span = this.#propagate(made, spans[i])
      return
    }
    const above = spans.map((span) => span?.spanContext())
    const methods = calls.map(({ callee }) => this.#methodOf(callee))
    let overlooked = false
    for (let i = 0; i < calls.length; i++) {
      const made = calls[i] as OutgoingCall // `i` is in bounds
      // Sampling is decided once, at the root of the trace.
      if (isUnsampled(above[i])) this.#passOnUnsampled(made, spans[i])
      else above[i] = this.#begin(tracer, made, methods[i] as TracedMethod) // `i` is in bounds
      overlooked ||= above[i] !== undefined
    }
    // Remember unsampled calls, in case they must be traced retroactively.
    if (overlooked && this.#unsampled !== undefined)
      turn.overlooked = { above, methods, keys: this.#traceKeys ? calls.map(({ callee }) => callee.key) : [] }
  }

  /**
   * Starts a call's span. If the replicas will make no spans, returns the span's context, so that the call
   * can still be traced later if they disagree on its result. Otherwise returns undefined.
   */
  #begin(tracer: Tracer, made: OutgoingCall, method: TracedMethod): SpanContext | undefined {
    const { parent } = made
    const span = tracer.startSpan(method.name, method.options, parent)
    if (!span.isRecording()) {
      if (isUnsampled(span.spanContext())) this.#passOnUnsampled(made, span)
      return span.spanContext()
    }
    if (this.#traceKeys) span.setAttribute(ATTRIBUTES.actorKey, made.callee.key)
    if (this.#isCompact && this.#isLeaf(made.callee)) {
      made.span = new CompactCallSpan(span.setAttributes(method.sampledAttributes), parent)
      return span.spanContext()
    }
    const spanSetup = this.#spanSetupFor(tracer, method)
    const baggage = encodeBaggage(parent, this.#baggage)
    made.span = new CallSpan(
      spanSetup,
      { call: span, within: trace.setSpan(parent, span), baggage },
      this.#dissents,
    )
    return undefined
  }

  /** Without the decision, the next service would start a trace of its own. */
  #passOnUnsampled(made: OutgoingCall, span: Span | undefined): void {
    if (span === undefined || this.#isLeaf(made.callee)) return
    made.unsampledTrace = encodeTraceContext(span, encodeBaggage(made.parent, this.#baggage))
  }

  /** Whether a call can lead to no other call. */
  #isLeaf({ definition, member }: ActorCallTarget): boolean {
    return this.#isDeterministic && (!definition.messaging || member.kind === "query")
  }

  /** Records that calls were sent, or resent, to the log or the primary. */
  sent(calls: ReadonlyArray<InFlightCall | undefined>, nowMs: number): void {
    if (!this.#isTracing) return
    for (const waiting of calls) waiting?.span?.sent()
    this.#unsampled?.sent(calls, nowMs)
  }

  /** Ends the spans of a batch of calls whose results have arrived. */
  settled(settled: SettledCalls<InFlightCall>, nowMs: number): void {
    if (!this.#isTracing) return
    const { calls, outcomes, seq, decision } = settled
    for (let index = 0; index < calls.length; index++) {
      const [span, outcome] = [calls[index]?.span, outcomes[index]]
      if (span === undefined || outcome === undefined) continue
      span.settled({ outcome, seq, index, ...(decision !== undefined && { decision }) })
    }
    this.#unsampled?.settled(settled, nowMs)
  }

  /**
   * Ends the span of a call that failed without a result. Returns its trace context if the call is traced.
   */
  failed(failed: FailedCall<InFlightCall>, nowMs: number): Context | undefined {
    const { span } = failed.call
    span?.failed(failed.error)
    return this.#unsampled?.failed(failed, nowMs) ?? span?.context
  }

  /**
   * Forwards the caller's trace context to the replicas without creating a span. This method is used when no
   * OpenTelemetry SDK is registered, but another tracer, such as Effect's, may have created a parent span.
   * Returns undefined if there is no sampled parent span.
   */
  #propagate(made: OutgoingCall, above: Span | undefined): PropagatedTrace | undefined {
    if (above !== undefined && !isUnsampled(above.spanContext()))
      return new PropagatedTrace(encodeTraceContext(above, encodeBaggage(made.parent, this.#baggage)))
    this.#passOnUnsampled(made, above)
    return undefined
  }

  /** Handles a replica's vote that arrived after the call's result had already been decided. */
  handleLateVote(vote: LateVote): void {
    this.#votes.late(vote)
    this.#unsampled?.late(vote)
  }

  handleDissent(dissent: DissentingVoteReport): void {
    this.#dissents.add(dissent)
  }

  /**
   * Handles a replica's reply to this client's request to trace calls on which the votes disagreed. The reply
   * lists the ids of the spans that the replica created.
   */
  handleNoticeReply(replica: string, bytes: Uint8Array): void {
    const reply = decodeRetroactiveTraceReply(bytes)
    if (reply !== undefined) this.#votes.handleNoticeReply(replica as ReplicaId, reply) // only used to look up voters
  }

  /**
   * Emits the queued log records about votes that differed from the quorum's result. Also sends the queued
   * requests that ask the replicas to trace the affected calls. Call this after the client has completed all
   * calls of a batch.
   */
  flush(): void {
    this.#dissents.flush(this.#traceRetroactively)
    this.#unsampled?.flush()
  }

  close(): void {
    this.#votes.close()
  }

  #spanSetupFor(tracer: Tracer, method: TracedMethod): CallSpanSetup {
    if (method.spanSetup?.tracer !== tracer)
      method.spanSetup = { tracer, method, sending: this.#sending, votes: this.#votes }
    return method.spanSetup
  }

  #methodOf({ definition: { type }, member }: ActorCallTarget): TracedMethod {
    if (this.#lastMethod?.of === member) return this.#lastMethod.method
    let method = this.#methods.get(member)
    if (method === undefined) {
      const name = SPANS.call(type, member.name)
      const attributes = { ...this.#samplerAttributes, [ATTRIBUTES.rpcMethod]: name }
      method = {
        type,
        member: member.name,
        name,
        options: { kind: SpanKind.CLIENT, attributes },
        sampledAttributes: this.#sampledAttributes,
        voteSpanName: SPANS.vote(type, member.name),
        spanSetup: undefined,
      }
      this.#methods.set(member, method)
    }
    this.#lastMethod = { of: member, method }
    return method
  }
}

/** A call awaiting its result, whether sampled or not. */
interface InFlightCall extends CallInEventLoopTurn {
  readonly span: CallTrace | undefined
}

/**
 * Tracing state shared by the calls made in one event loop turn. `overlooked` holds the data needed to trace
 * the turn's unsampled calls later.
 */
interface TracedTurn {
  overlooked: UnsampledCallTraceData | undefined
}

function isUnsampled(context: SpanContext | undefined): boolean {
  return context !== undefined && (context.traceFlags & TraceFlags.SAMPLED) === 0
}
