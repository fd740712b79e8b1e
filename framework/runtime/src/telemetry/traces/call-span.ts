import type { LockstepError, Outcome } from "@lockstep/core"
import type { Decision } from "@lockstep/replication"
import {
  type Attributes,
  type Context,
  type Span,
  SpanKind,
  type SpanOptions,
  SpanStatusCode,
  type Tracer,
} from "@opentelemetry/api"
import { wallMs } from "./clock.ts"
import { ATTRIBUTES } from "../names.ts"
import { OpenVote, type OpenVotes } from "./unsampled/open-votes.ts"
import type { Dissents } from "../logs/records.ts"
import { traceOf } from "./traceparent.ts"

/** Span names and attributes shared by all calls of one actor method. */
export interface Method {
  readonly type: string
  readonly member: string
  readonly name: string
  readonly options: SpanOptions
  /** Attributes that are added only to sampled calls. */
  readonly about: Attributes
  readonly vote: string
  /** Cached for the most recently used tracer. */
  spanning: Spanning | undefined
}

/** The tracer and precomputed options used to create the spans for one method's calls. */
export interface Spanning {
  readonly tracer: Tracer
  readonly method: Method
  readonly sending: { readonly name: string; readonly options: SpanOptions }
  readonly votes: OpenVotes
}

/** The outcome of a completed call, with its log position and voting decision if the mode has them. */
export interface Settled {
  readonly outcome: Outcome
  /** Set only in modes that order commands. */
  readonly seq?: number | undefined
  readonly decision?: Decision
  readonly index?: number
}

/** The client-side spans (call, send and vote) of one sampled call. */
export class CallSpan {
  /**
   * The encoded context of the send span. It is sent with the call, and becomes the parent of the replicas'
   * spans.
   */
  readonly travels: string | undefined
  readonly #with: Spanning
  readonly #call: Span
  readonly #send: Span
  readonly #within: Context
  readonly #dissents: Dissents
  #isSent = false

  /**
   * `within` is the context in which the call span is active. `baggage` is the encoded baggage to propagate.
   */
  constructor(
    spanning: Spanning,
    { call, within, baggage }: { readonly call: Span; readonly within: Context; readonly baggage: string },
    dissents: Dissents,
  ) {
    this.#with = spanning
    this.#call = call
    this.#within = within
    this.#dissents = dissents
    call.setAttributes(spanning.method.about)
    const { name, options } = spanning.sending
    this.#send = spanning.tracer.startSpan(name, options, within)
    this.travels = traceOf(this.#send, baggage)
  }

  /** The context for log records and spans that belong to this call. */
  get context(): Context {
    return this.#within
  }

  /** Ends the send span when the call is first sent to the log or the primary. Resends are ignored. */
  sent(): void {
    if (!this.#isSent) this.#send.end()
    this.#isSent = true
  }

  settled(settled: Settled): void {
    this.sent()
    const { outcome, seq, decision, index = 0 } = settled
    if (seq !== undefined) this.#call.setAttribute(ATTRIBUTES.logSeq, seq)
    if (decision !== undefined && seq !== undefined) {
      const { tracer, method, votes } = this.#with
      const attributes = attributesOf(decision)
      const startTime = wallMs(decision.firstVoteMs)
      const span = tracer.startSpan(
        method.vote,
        { kind: SpanKind.INTERNAL, startTime, attributes },
        this.#within,
      )
      votes.add(new OpenVote({ span, seq, index, decision, endTime: wallMs(performance.now()) }))
      this.#call.setAttributes(attributes)
      this.#dissents.decided(seq, this.#within)
    }
    sayOutcome(this.#call, outcome)
    this.#call.end()
  }

  failed(error: LockstepError): void {
    this.sent()
    sayFailure(this.#call, error)
    this.#call.end()
  }
}

/**
 * Returns a decision's vote counts as span attributes. An outvoted dissent is counted, but is not an error of
 * the call.
 */
export function attributesOf({ match, dissent, missing }: Decision): Attributes {
  return {
    [ATTRIBUTES.votesMatch]: match.length,
    [ATTRIBUTES.votesDissent]: dissent.length,
    [ATTRIBUTES.votesMissing]: missing.length,
  }
}

/**
 * Records an outcome on a call's span. An error thrown by the actor is a valid result and only sets
 * `error.type`; a refusal also sets the error status.
 */
export function sayOutcome(call: Span, outcome: Outcome): void {
  if (outcome._tag === "Threw") call.setAttribute(ATTRIBUTES.errorType, outcome.code)
  if (outcome._tag === "Refused") fail(call, outcome.reason, outcome.detail)
}

/** Marks the span of a call that ended without a result as failed. */
export function sayFailure(call: Span, { _tag, message }: LockstepError): void {
  fail(call, _tag, message)
}

function fail(call: Span, type: string, message: string): void {
  call.setAttribute(ATTRIBUTES.errorType, type)
  call.setStatus({ code: SpanStatusCode.ERROR, message })
}
