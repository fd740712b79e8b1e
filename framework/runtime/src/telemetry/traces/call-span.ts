import type { LockstepError, Outcome } from "@lockstep/core"
import type { Decision } from "@lockstep/replication"
import {
  type Attributes,
  type Context,
  type Span,
  SpanKind,
  type SpanOptions,
  SpanStatusCode,
  trace,
  type Tracer,
} from "@opentelemetry/api"
import { toWallClockMs } from "./clock.ts"
import { isUnexpected } from "../call-attributes.ts"
import { ATTRIBUTES } from "../names.ts"
import { UnfinishedVotingSpan, type UnfinishedVotingSpanBuffer } from "./unsampled/open-vote-spans.ts"
import type { VoteMismatchLogger } from "../logs/records.ts"
import { encodeTraceContext } from "./traceparent.ts"
import { hideKeys } from "../../reports/key-filter.ts"

/** Span names and attributes shared by all calls of one actor method. */
export interface TracedMethod {
  readonly type: string
  readonly member: string
  readonly name: string
  readonly options: SpanOptions
  /** Span attributes that are added only after the sampler has decided to record the call. */
  readonly sampledAttributes: Attributes
  readonly voteSpanName: string
  /**
   * The tracer and options for creating this method's spans. Cached, and rebuilt if a different tracer is
   * registered.
   */
  spanSetup: CallSpanSetup | undefined
}

/** The tracer and precomputed options used to create the spans for one method's calls. */
export interface CallSpanSetup {
  readonly tracer: Tracer
  readonly method: TracedMethod
  readonly sending: { readonly name: string; readonly options: SpanOptions }
  readonly votes: UnfinishedVotingSpanBuffer
}

/**
 * The outcome of a completed call. In replication modes that order calls or vote on results, it also includes
 * the call's log position or the replicas' votes.
 */
export interface CallResult {
  readonly outcome: Outcome
  /**
   * The command's position in the order of execution. Undefined in replication modes that do not put commands
   * in a single order.
   */
  readonly seq?: number | undefined
  readonly decision?: Decision
  readonly index?: number
}

/** The client-side spans (call, send and vote) of one sampled call. */
export class CallSpan {
  /**
   * The encoded trace context of the span that covers sending the call. The client sends this context with
   * the call, so that the replicas' spans become children of that span.
   */
  readonly traceContext: string | undefined
  readonly #setup: CallSpanSetup
  readonly #call: Span
  readonly #send: Span
  readonly #context: Context
  readonly #dissents: VoteMismatchLogger
  #isSent = false

  /**
   * Wraps the already started `call` span, and starts its child span for sending the call. `within` is the
   * trace context in which `call` is the active span. `baggage` is the encoded baggage to send to the
   * replicas.
   */
  constructor(
    spanSetup: CallSpanSetup,
    { call, within, baggage }: { readonly call: Span; readonly within: Context; readonly baggage: string },
    dissents: VoteMismatchLogger,
  ) {
    this.#setup = spanSetup
    this.#call = call
    this.#context = within
    this.#dissents = dissents
    call.setAttributes(spanSetup.method.sampledAttributes)
    const { name, options } = spanSetup.sending
    this.#send = spanSetup.tracer.startSpan(name, options, within)
    this.traceContext = encodeTraceContext(this.#send, baggage)
  }

  /** The context for log records and spans that belong to this call. */
  get context(): Context {
    return this.#context
  }

  /** Ends the send span when the call is first sent to the log or the primary. Resends are ignored. */
  sent(): void {
    if (!this.#isSent) this.#send.end()
    this.#isSent = true
  }

  settled(settled: CallResult): void {
    this.sent()
    const { outcome, seq, decision, index = 0 } = settled
    if (seq !== undefined) this.#call.setAttribute(ATTRIBUTES.logSeq, seq)
    if (decision !== undefined && seq !== undefined) {
      const { tracer, method, votes } = this.#setup
      const attributes = voteAttributesOf(decision)
      const startTime = toWallClockMs(decision.firstVoteMs)
      const span = tracer.startSpan(
        method.voteSpanName,
        { kind: SpanKind.INTERNAL, startTime, attributes },
        this.#context,
      )
      votes.add(
        new UnfinishedVotingSpan({ span, seq, index, decision, endTime: toWallClockMs(performance.now()) }),
      )
      this.#call.setAttributes(attributes)
      this.#dissents.decided(seq, this.#context)
    }
    setSpanOutcome(this.#call, outcome)
    this.#call.end()
  }

  failed(error: LockstepError): void {
    this.sent()
    setSpanFailure(this.#call, error)
    this.#call.end()
  }
}

/** The only span of a sampled call under `compactTraces`. The replicas do not learn of the trace. */
export class CompactCallSpan {
  readonly traceContext = undefined
  readonly #call: Span
  readonly #parent: Context

  constructor(call: Span, parent: Context) {
    this.#call = call
    this.#parent = parent
  }

  get context(): Context {
    return trace.setSpan(this.#parent, this.#call)
  }

  sent(): void {
    // No span covers the sending.
  }

  settled({ outcome, seq, decision }: CallResult): void {
    if (seq !== undefined) this.#call.setAttribute(ATTRIBUTES.logSeq, seq)
    if (decision !== undefined) this.#call.setAttributes(voteAttributesOf(decision))
    setSpanOutcome(this.#call, outcome)
    this.#call.end()
  }

  failed(error: LockstepError): void {
    setSpanFailure(this.#call, error)
    this.#call.end()
  }
}

/**
 * Returns span attributes that count the replicas' votes on a call: votes that matched the accepted result,
 * votes that differed from it, and missing votes. A differing vote does not mark the call as failed if a
 * quorum of other votes matched.
 */
export function voteAttributesOf({ match, dissent, missing }: Decision): Attributes {
  return {
    [ATTRIBUTES.votesMatch]: match.length,
    [ATTRIBUTES.votesDissent]: dissent.length,
    [ATTRIBUTES.votesMissing]: missing.length,
  }
}

/**
 * Records a call's outcome on its span. An ActorError is a valid result, so it sets only the `error.type`
 * attribute. Any other exception, and a refusal by Lockstep, also set the span's status to error.
 */
export function setSpanOutcome(call: Span, outcome: Outcome): void {
  if (outcome._tag === "Threw" && isUnexpected(outcome))
    fail(call, outcome.code, `The method threw an unexpected ${outcome.code}`)
  else if (outcome._tag === "Threw") call.setAttribute(ATTRIBUTES.errorType, outcome.code)
  if (outcome._tag === "Refused") fail(call, outcome.reason, outcome.detail)
}

/** Marks a call's span as failed. Used when the call ended with a Lockstep error instead of a result. */
export function setSpanFailure(call: Span, { _tag, message }: LockstepError): void {
  fail(call, _tag, message)
}

/** The message never shows a key. With `traceKeys`, the span has it as an attribute. */
function fail(call: Span, type: string, message: string): void {
  call.setAttribute(ATTRIBUTES.errorType, type)
  call.setStatus({ code: SpanStatusCode.ERROR, message: hideKeys(message) })
}
