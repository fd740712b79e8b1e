import type { Callee, Member } from "@lockstep/actor"
import type { ClientId, GroupName, Partition, ReplicaId } from "@lockstep/core"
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
import { baggageText } from "./baggage.ts"
import { CallSpan, type Method, type Spanning } from "./call-span.ts"
import { registeredTracer } from "./in-commands.ts"
import { isJoining } from "./joining.ts"
import { ATTRIBUTES, MESSAGING_SYSTEM, SPANS, SYSTEM } from "../names.ts"
import { decodeTold } from "./unsampled/notice.ts"
import { OpenVotes } from "./unsampled/open-votes.ts"
import { destinationOf } from "../place.ts"
import { Dissents, type Heard } from "../logs/records.ts"
import { traceOf } from "./traceparent.ts"
import {
  type FailedCall,
  type OverlookedCall,
  type OverlookedCalls,
  type SettledCalls,
  UnsampledCalls,
} from "./unsampled/unsampled.ts"

/** The tracing state of one call: its own spans, or just a parent context to propagate. */
export type WatchedCall = CallSpan | PassedOn

/** A call about to be sent, with the caller's trace context. */
export interface MadeCall {
  readonly callee: Callee
  readonly parent: Context
  /** Set if the call is traced. */
  span: WatchedCall | undefined
}

/** A traced call with no local spans. Only the caller's trace context is propagated to the replicas. */
class PassedOn {
  readonly travels: string | undefined
  readonly context = undefined

  constructor(travels: string | undefined) {
    this.travels = travels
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
export class Calls {
  /**
   * Attributes set when a span starts, so that samplers can see them. The others are added only to sampled
   * spans.
   */
  readonly #telling: Attributes
  readonly #about: Attributes
  readonly #methods = new Map<Member, Method>()
  /** One-entry cache in front of `#methods`. */
  #method: { readonly of: Member; readonly method: Method } | undefined
  /** Whether tracing has been active for any call so far. */
  #isWatching = false
  readonly #sending: Spanning["sending"]
  readonly #baggage: ReadonlyArray<string>
  readonly #traceKeys: boolean
  readonly #votes = new OpenVotes()
  readonly #dissents: Dissents
  /** Set only in modes with voting, in which a dissent triggers retroactive tracing. */
  readonly #unsampled: UnsampledCalls | undefined
  readonly #keep = (dissent: Heard): Context | undefined => this.#unsampled?.keep(dissent)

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
    /** Sends a dissent notice to the partition's replicas. */
    readonly notify: (notice: Uint8Array) => void
  }) {
    const { mode, group, partition, client, replicas, notify } = partitionClient
    this.#baggage = partitionClient.baggage
    this.#traceKeys = partitionClient.traceKeys
    this.#telling = { [ATTRIBUTES.rpcSystem]: SYSTEM, [ATTRIBUTES.group]: group }
    this.#about = {
      [ATTRIBUTES.mode]: mode.kind,
      [ATTRIBUTES.partition]: partition,
      [ATTRIBUTES.quorumRequired]: mode.traits.decides === "quorum" ? mode.holders : mode.quorum,
      [ATTRIBUTES.replicas]: replicas,
    }
    const { template, destination } = destinationOf(mode, { group, partition })
    const attributes = {
      [ATTRIBUTES.messagingSystem]: MESSAGING_SYSTEM,
      [ATTRIBUTES.messagingOperation]: "send",
      [ATTRIBUTES.messagingOperationType]: "send",
      [ATTRIBUTES.messagingTemplate]: template,
      [ATTRIBUTES.messagingDestination]: destination,
    }
    this.#sending = { name: SPANS.send(destination), options: { kind: SpanKind.PRODUCER, attributes } }
    this.#dissents = new Dissents({ group, partition })
    if (mode.traits.decides === "votes")
      this.#unsampled = new UnsampledCalls({
        client,
        notify,
        spanningOf: (method) => {
          const tracer = registeredTracer()
          return tracer && this.#spanning(tracer, method)
        },
      })
  }

  /**
   * Starts tracing the calls made in one event loop turn. All parent spans are read in a first pass, because
   * their contexts are scattered in memory. In a CPU profile of 4,096 callers, that cut the cost from about 1
   * µs per call to a quarter of that.
   */
  begin(calls: ReadonlyArray<MadeCall>, turn: WatchedTurn): void {
    const tracer = registeredTracer()
    if (tracer === undefined && !isJoining()) return
    this.#isWatching = true
    const spans = calls.map(({ parent }) => trace.getSpan(parent))
    if (tracer === undefined) {
      for (const [i, made] of calls.entries()) made.span = this.#passOn(made, spans[i])
      return
    }
    const above = spans.map((span) => span?.spanContext())
    const methods = calls.map(({ callee }) => this.#methodOf(callee))
    let overlooked = false
    for (let i = 0; i < calls.length; i++) {
      // Sampling is decided once, at the root of the trace.
      if (!isUnsampled(above[i])) above[i] = this.#begin(tracer, calls[i] as MadeCall, methods[i] as Method) // `i` is in bounds
      overlooked ||= above[i] !== undefined
    }
    // Remember unsampled calls, in case they must be traced retroactively.
    if (overlooked && this.#unsampled !== undefined)
      turn.overlooked = { above, methods, keys: this.#traceKeys ? calls.map(({ callee }) => callee.key) : [] }
  }

  /** Starts a call's span. If the span is not sampled, returns its span context for retroactive tracing. */
  #begin(tracer: Tracer, made: MadeCall, method: Method): SpanContext | undefined {
    const { parent } = made
    const span = tracer.startSpan(method.name, method.options, parent)
    if (!span.isRecording()) return span.spanContext()
    if (this.#traceKeys) span.setAttribute(ATTRIBUTES.actorKey, made.callee.key)
    const spanning = this.#spanning(tracer, method)
    const baggage = baggageText(parent, this.#baggage)
    made.span = new CallSpan(
      spanning,
      { call: span, within: trace.setSpan(parent, span), baggage },
      this.#dissents,
    )
    return undefined
  }

  /** Records that calls were sent, or resent, to the log or the primary. */
  sent(calls: ReadonlyArray<WaitingCall | undefined>, nowMs: number): void {
    if (!this.#isWatching) return
    for (const waiting of calls) waiting?.span?.sent()
    this.#unsampled?.sent(calls, nowMs)
  }

  /** Ends the spans of calls that were decided together. */
  settled(settled: SettledCalls<WaitingCall>, nowMs: number): void {
    if (!this.#isWatching) return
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
  failed(failed: FailedCall<WaitingCall>, nowMs: number): Context | undefined {
    const { span } = failed.call
    if (span === undefined) return this.#isWatching ? this.#unsampled?.failed(failed, nowMs) : undefined
    span.failed(failed.error)
    return span.context
  }

  /**
   * Used if no OpenTelemetry SDK is registered. Propagates the caller's span if another tracer created and
   * sampled it.
   */
  #passOn({ parent }: MadeCall, above: Span | undefined): PassedOn | undefined {
    if (above === undefined || (above.spanContext().traceFlags & TraceFlags.SAMPLED) === 0) return undefined
    return new PassedOn(traceOf(above, baggageText(parent, this.#baggage)))
  }

  /** Handles a vote that arrived after the decision. */
  late(vote: LateVote): void {
    this.#votes.late(vote)
    this.#unsampled?.late(vote)
  }

  heard(dissent: Heard): void {
    this.#dissents.heard(dissent)
  }

  /** Handles a replica's reply to a dissent notice, which lists the spans it created retroactively. */
  told(replica: string, bytes: Uint8Array): void {
    const told = decodeTold(bytes)
    if (told !== undefined) this.#votes.told(replica as ReplicaId, told) // only used to look up voters
  }

  /**
   * Emits the queued dissent records and notices. Call this after all calls decided together have settled.
   */
  tell(): void {
    this.#dissents.tell(this.#keep)
    this.#unsampled?.tell()
  }

  close(): void {
    this.#votes.close()
  }

  #spanning(tracer: Tracer, method: Method): Spanning {
    if (method.spanning?.tracer !== tracer)
      method.spanning = { tracer, method, sending: this.#sending, votes: this.#votes }
    return method.spanning
  }

  #methodOf({ definition: { type }, member }: Callee): Method {
    if (this.#method?.of === member) return this.#method.method
    let method = this.#methods.get(member)
    if (method === undefined) {
      const name = SPANS.call(type, member.name)
      const attributes = { ...this.#telling, [ATTRIBUTES.rpcMethod]: name }
      method = {
        type,
        member: member.name,
        name,
        options: { kind: SpanKind.CLIENT, attributes },
        about: this.#about,
        vote: SPANS.vote(type, member.name),
        spanning: undefined,
      }
      this.#methods.set(member, method)
    }
    this.#method = { of: member, method }
    return method
  }
}

/** A call awaiting its result, whether sampled or not. */
interface WaitingCall extends OverlookedCall {
  readonly span: WatchedCall | undefined
}

/** The event loop turn in which calls were made. `overlooked` holds its unsampled calls. */
interface WatchedTurn {
  overlooked: OverlookedCalls | undefined
}

function isUnsampled(context: SpanContext | undefined): boolean {
  return context !== undefined && (context.traceFlags & TraceFlags.SAMPLED) === 0
}
