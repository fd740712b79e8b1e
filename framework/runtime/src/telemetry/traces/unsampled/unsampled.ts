import { type ClientId, Diverged, FifoMap, type LockstepError, NoQuorum, type Outcome } from "@lockstep/core"
import type { Decision, LateVote } from "@lockstep/replication"
import {
  type Context,
  isSpanContextValid,
  ROOT_CONTEXT,
  type SpanContext,
  SpanKind,
  trace,
  TraceFlags,
} from "@opentelemetry/api"
import {
  voteAttributesOf,
  type TracedMethod,
  setSpanFailure,
  setSpanOutcome,
  type CallSpanSetup,
} from "../call-span.ts"
import { toWallClockMs } from "../clock.ts"
import { ATTRIBUTES } from "../../names.ts"
import { failedCommandSeqOf } from "./no-quorum-logger.ts"
import {
  encodeRetroactiveTraceRequest,
  CALLS_PER_TRACE_REQUEST_MAX,
  type CallToTraceRetroactively,
} from "./notice.ts"
import { UnfinishedVotingSpan } from "./open-vote-spans.ts"
import { RateLimiter } from "../../../timing/rate-limiter.ts"
import type { DissentingVoteReport } from "../../logs/records.ts"
import { encodeTraceContext } from "../traceparent.ts"

/**
 * Maximum number of completed calls that a client remembers, so that it can create their spans later if the
 * replicas' votes disagree.
 */
export const UNSAMPLED_CALLS_MAX = 4096
/**
 * When the replicas' votes on a batch disagree, the client creates spans for the batch's unsampled calls
 * after the fact. This is the maximum number of such calls per batch.
 */
export const RETROACTIVE_TRACES_PER_BATCH_MAX = CALLS_PER_TRACE_REQUEST_MAX
/**
 * When the replicas' votes disagree, the client creates spans for the affected unsampled calls after the
 * fact. This is the maximum number of such calls per second.
 */
export const RETROACTIVE_TRACES_PER_SECOND_MAX = 64

/** The calls of one batch whose results have arrived. `outcomes[i]` is the result of `calls[i]`. */
export interface SettledCalls<Waiting extends CallInEventLoopTurn = CallInEventLoopTurn> {
  readonly calls: ReadonlyArray<Waiting | undefined>
  readonly outcomes: ReadonlyArray<Outcome>
  readonly seq?: number | undefined
  readonly decision?: Decision
}

/** A call that failed without a result. `calls` is the batch it was sent in, if known. */
export interface FailedCall<Waiting extends CallInEventLoopTurn = CallInEventLoopTurn> {
  readonly call: Waiting
  readonly error: LockstepError
  readonly calls?: ReadonlyArray<Waiting | undefined>
}

/**
 * The data needed to create spans later for calls that were not sampled for tracing. One object covers all
 * calls made in one event loop turn. Each array has one item per call, in call order, including the sampled
 * calls.
 */
export interface UnsampledCallTraceData {
  /**
   * One item per call: a span context that identifies the call's trace, or undefined if it has all its spans.
   * The context belongs either to the caller's unsampled parent span, or to the call's own non-recording
   * or compact span.
   */
  readonly above: ReadonlyArray<SpanContext | undefined>
  /** The method of each call, sampled or not. */
  readonly methods: ReadonlyArray<TracedMethod>
  /** The actor key of each call. Empty unless `traceKeys` is enabled. */
  readonly keys: ReadonlyArray<string>
}

export interface CallInEventLoopTurn {
  readonly turn:
    | { readonly startMs: number; readonly overlooked: UnsampledCallTraceData | undefined }
    | undefined
  /** The call's index among the calls made in the same event loop turn. */
  readonly place: number
}

/**
 * Consecutive calls of a batch that were made in the same event loop turn. Most batches consist of a single
 * such range.
 */
interface CallRange extends UnsampledCallTraceData {
  /** Index of the range's first call in the batch. */
  readonly index: number
  readonly startMs: number
}

/**
 * The data needed to create spans later for the unsampled calls of one completed batch. The data is stored in
 * arrays instead of one object per call, because thousands of calls are retained and almost none is ever
 * traced. Times use the `performance.now()` clock.
 */
interface Batch {
  readonly size: number
  readonly ranges: ReadonlyArray<CallRange>
  readonly sentMs: number
  readonly settledMs: number
  /**
   * The outcomes of the calls that threw an error or were refused, by index in the batch. Successful outcomes
   * are not stored.
   */
  readonly outcomes: ReadonlyMap<number, Outcome>
  readonly decision: Decision
  readonly late: Array<LateVote>
  /** Contexts of the calls that have already been traced retroactively, by call index. */
  readonly tracedContexts: Map<number, Context>
}

/**
 * Remembers a client's recent calls that were not sampled for tracing, so that they can still be traced if
 * something goes wrong. That is the case if a replica votes for a different result than the quorum, or if too
 * few votes match.
 *
 * The class then creates the call's spans after the fact, with the call's original timestamps and trace id.
 * It also asks the replicas to create their own spans for the call.
 */
export class UnsampledCalls {
  readonly #client: ClientId
  readonly #notify: (notice: Uint8Array) => void
  readonly #spanSetupFor: (method: TracedMethod) => CallSpanSetup | undefined
  /** First send time of each in-flight batch, keyed by its array of calls. */
  readonly #sentMs = new WeakMap<object, number>()
  readonly #batches = new FifoMap<Batch>()
  readonly #rate = new RateLimiter(RETROACTIVE_TRACES_PER_SECOND_MAX)
  /**
   * The calls that failed to reach a quorum, by log position. They are collected so that `flush()` sends the
   * replicas only one tracing request per batch.
   */
  readonly #undecided = new Map<number, Array<CallToTraceRetroactively>>()
  #size = 0

  constructor(of: {
    readonly client: ClientId
    readonly notify: (notice: Uint8Array) => void
    /**
     * Returns the tracer and span options for an actor method's calls, or undefined if no tracer is
     * registered.
     */
    readonly spanSetupFor: (method: TracedMethod) => CallSpanSetup | undefined
  }) {
    this.#client = of.client
    this.#notify = of.notify
    this.#spanSetupFor = of.spanSetupFor
  }

  /** Records when calls were first sent to the log. Resends are ignored. */
  sent(calls: ReadonlyArray<CallInEventLoopTurn | undefined>, nowMs: number): void {
    if (!this.#sentMs.has(calls)) this.#sentMs.set(calls, nowMs)
  }

  settled({ calls, outcomes, seq, decision }: SettledCalls, nowMs: number): void {
    if (decision === undefined || seq === undefined) return
    const ranges = callRangesOf(calls)
    if (ranges.length === 0) return
    const unusual = new Map<number, Outcome>()
    for (let index = 0; index < outcomes.length; index++) {
      const outcome = outcomes[index]
      if (outcome === undefined || outcome._tag === "Returned") continue
      // Spans need only the error code, and the data may be large.
      unusual.set(
        index,
        outcome._tag === "Threw" && outcome.data !== null ? { ...outcome, data: undefined } : outcome,
      )
    }
    this.#batches.set(seq, {
      size: calls.length,
      ranges,
      sentMs: this.#sentMs.get(calls) ?? nowMs,
      settledMs: nowMs,
      outcomes: unusual,
      decision,
      late: [],
      tracedContexts: new Map(),
    })
    this.#size += calls.length
    this.#forgetOldest()
  }

  late(vote: LateVote): void {
    this.#batches.get(vote.seq)?.late.push(vote)
  }

  /**
   * Creates spans for the unsampled calls on which a replica's vote differed from the decided result, and
   * asks the replicas to do the same. Returns the trace context of one of those calls, or undefined if none
   * was traced.
   */
  traceDissent({ seq, differing }: DissentingVoteReport): Context | undefined {
    const batch = this.#batches.get(seq)
    if (batch === undefined) return undefined
    const indices = new Set(differing())
    const calls: Array<CallToTraceRetroactively> = []
    let known: Context | undefined
    for (const overlooked of unsampledCallsOf(batch)) {
      const { index, above, method } = overlooked
      if (indices.size > 0 && !indices.has(index)) continue
      if (!batch.tracedContexts.has(index)) {
        if (
          batch.tracedContexts.size >= RETROACTIVE_TRACES_PER_BATCH_MAX ||
          !isSpanContextValid(above) ||
          !this.#rate.take()
        )
          break
        const encodedContext = this.#emitSpans(overlooked, { seq, batch })
        if (encodedContext === undefined) break
        calls.push({ index, type: method.type, member: method.member, trace: encodedContext })
      }
      known ??= batch.tracedContexts.get(index)
    }
    if (calls.length > 0) this.#notify(encodeRetroactiveTraceRequest({ client: this.#client, seq, calls }))
    return known
  }

  /**
   * Creates spans, after the fact, for an unsampled call that failed because too few replicas voted for the
   * same result. Returns the call's trace context, or undefined if no spans were created.
   */
  failed({ call, error, calls = [] }: FailedCall, nowMs: number): Context | undefined {
    if (!(error instanceof NoQuorum || error instanceof Diverged)) return undefined
    const { startMs = nowMs, overlooked } = call.turn ?? {}
    const [above, method] = [overlooked?.above[call.place], overlooked?.methods[call.place]]
    const seq = failedCommandSeqOf(error) ?? 0
    const noticed = this.#undecided.get(seq) ?? []
    if (above === undefined || method === undefined || !isSpanContextValid(above)) return undefined
    if (noticed.length >= RETROACTIVE_TRACES_PER_BATCH_MAX || !this.#rate.take()) return undefined
    const sentMs = this.#sentMs.get(calls) ?? nowMs
    const begun = this.#begin({ above, method, key: overlooked?.keys[call.place], startMs, sentMs })
    if (begun === undefined) return undefined
    const { span, within, traceContext } = begun
    if (seq > 0) span.setAttribute(ATTRIBUTES.logSeq, seq)
    setSpanFailure(span, error)
    span.end(toWallClockMs(nowMs))
    const index = calls.indexOf(call)
    if (seq > 0 && index >= 0 && traceContext !== undefined) {
      noticed.push({ index, type: method.type, member: method.member, trace: traceContext })
      this.#undecided.set(seq, noticed)
    }
    return within
  }

  /**
   * Asks the replicas to create spans for the calls that failed to reach a quorum. Sends one request per
   * batch.
   */
  flush(): void {
    if (this.#undecided.size === 0) return
    for (const [seq, calls] of this.#undecided)
      this.#notify(encodeRetroactiveTraceRequest({ client: this.#client, seq, calls }))
    this.#undecided.clear()
  }

  /**
   * Evicts the oldest batches until at most `UNSAMPLED_CALLS_MAX` calls are retained. The newest batch is
   * never evicted, because the client is still completing its calls.
   */
  #forgetOldest(): void {
    while (this.#size > UNSAMPLED_CALLS_MAX && this.#batches.size > 1)
      this.#size -= this.#batches.shift()?.size ?? 0
  }

  /**
   * Creates the spans of an already completed, unsampled call. Returns the encoded trace context of the
   * call's send span, or undefined if the sampler drops the call again.
   */
  #emitSpans(
    { index, above, method, key, startMs }: UnsampledCall,
    { seq, batch }: { readonly seq: number; readonly batch: Batch },
  ): string | undefined {
    const { decision, late, sentMs, settledMs } = batch
    const outcome = batch.outcomes.get(index)
    const begun = this.#begin({ above, method, key, startMs, sentMs })
    if (begun === undefined) return undefined
    const { span, within, traceContext, spanning } = begun
    const { tracer, votes } = spanning
    const endTime = toWallClockMs(settledMs)
    const known = withLate(decision, late)
    const voting = {
      kind: SpanKind.INTERNAL,
      startTime: toWallClockMs(decision.firstVoteMs),
      attributes: voteAttributesOf(known),
    }
    const vote = new UnfinishedVotingSpan({
      span: tracer.startSpan(method.voteSpanName, voting, within),
      seq,
      index,
      decision,
      endTime,
      linksTo: "notice replies",
    })
    for (const one of late) vote.late(one)
    votes.add(vote)
    span.setAttribute(ATTRIBUTES.logSeq, seq)
    span.setAttributes(voteAttributesOf(known))
    if (outcome !== undefined) setSpanOutcome(span, outcome)
    span.end(endTime)
    batch.tracedContexts.set(index, within)
    return traceContext
  }

  /**
   * Starts the span of an already completed call, and creates the child span for sending the call. Both spans
   * get the call's original timestamps.
   *
   * The parent context is marked as sampled, so that the sampler keeps the spans. Returns undefined if the
   * sampler still drops the call's span, or if no tracer is registered.
   */
  #begin({
    above,
    method,
    key,
    startMs,
    sentMs,
  }: Omit<UnsampledCall, "index"> & { readonly sentMs: number }) {
    const spanning = this.#spanSetupFor(method)
    if (spanning === undefined) return undefined
    const { tracer, sending } = spanning
    // Mark the parent as sampled, so that parent-based samplers record the span.
    const sampled = { ...above, traceFlags: above.traceFlags | TraceFlags.SAMPLED, isRemote: true }
    const parent = trace.setSpanContext(ROOT_CONTEXT, sampled)
    const startTime = toWallClockMs(startMs)
    const span = tracer.startSpan(method.name, { ...method.options, startTime }, parent)
    if (!span.isRecording()) return undefined
    span.setAttributes(method.sampledAttributes)
    if (key !== undefined) span.setAttribute(ATTRIBUTES.actorKey, key)
    const within = trace.setSpan(parent, span)
    const send = tracer.startSpan(sending.name, { ...sending.options, startTime }, within)
    send.end(toWallClockMs(sentMs))
    return { span, within, traceContext: encodeTraceContext(send), spanning }
  }
}

/**
 * Splits a batch's calls into ranges of consecutive calls that were made in the same event loop turn. Omits a
 * range if every call of its turn was sampled.
 */
function callRangesOf(calls: SettledCalls["calls"]): ReadonlyArray<CallRange> {
  const ranges: Array<CallRange> = []
  for (let index = 0; index < calls.length;) {
    const first = calls[index]
    const length = first?.turn === undefined ? 1 : callRangeLength(calls, index, first)
    if (first?.turn?.overlooked !== undefined) {
      const { startMs, overlooked } = first.turn
      const above = overlooked.above.slice(first.place, first.place + length)
      const methods = overlooked.methods.slice(first.place, first.place + length)
      const keys = overlooked.keys.slice(first.place, first.place + length)
      ranges.push({ index, startMs, above, methods, keys })
    }
    index += length
  }
  return ranges
}

/**
 * Returns how many consecutive calls, starting at index `from`, were made in the same event loop turn. In the
 * common case, that turn includes all remaining calls. Calls keep their order, so checking the last call is
 * enough to detect this case.
 */
function callRangeLength(calls: SettledCalls["calls"], from: number, first: CallInEventLoopTurn): number {
  const isNext = (call: CallInEventLoopTurn | undefined, at: number): boolean =>
    call !== undefined && call.turn === first.turn && call.place - first.place === at - from
  if (isNext(calls.at(-1), calls.length - 1)) return calls.length - from
  let to = from + 1
  while (isNext(calls[to], to)) to++
  return to - from
}

/** One unsampled call of a batch. */
interface UnsampledCall {
  readonly index: number
  readonly above: SpanContext
  readonly method: TracedMethod
  readonly key: string | undefined
  readonly startMs: number
}

function* unsampledCallsOf({ ranges }: Batch): Generator<UnsampledCall> {
  for (const { index, startMs, above, methods, keys } of ranges)
    for (const [i, method] of methods.entries()) {
      const each = above[i]
      if (each !== undefined) yield { index: index + i, above: each, method, key: keys[i], startMs }
    }
}

/**
 * Returns a copy of the vote tally `decision` that also counts the `late` votes, which arrived after the
 * result was decided.
 */
function withLate(decision: Decision, late: ReadonlyArray<LateVote>): Decision {
  const lateVoters = (isMatch: boolean) =>
    late.filter((vote) => vote.isMatch === isMatch).map(({ replica }) => replica)
  const [match, dissent] = [lateVoters(true), lateVoters(false)]
  return {
    ...decision,
    match: [...decision.match, ...match],
    dissent: [...decision.dissent, ...dissent],
    missing: decision.missing.filter((replica) => !match.includes(replica) && !dissent.includes(replica)),
  }
}
