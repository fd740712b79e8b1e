import type { Context } from "@opentelemetry/api"
import {
  type ReadableSpan,
  type Sampler,
  SamplingDecision,
  type SamplingResult,
  type SpanProcessor,
  TraceIdRatioBasedSampler,
} from "@opentelemetry/sdk-trace"

export const RATIO = 0.02
/** Number of calls to wait for a sought example before sampling every call. */
export const SEEK_CALLS_MAX = 1000

/** The kinds of call that the page needs an example of. */
export type ExampleKind = "dissent" | "missing"

/**
 * Samples 2 % of the calls by trace ID. If an example is sought and 1,000 calls pass without one, samples
 * every call until one appears. Also a span processor, so that it can recognise the example among this
 * process's ended spans.
 */
export class Sampling implements Sampler, SpanProcessor {
  calls = 0
  sampled = 0
  /** The examples that were not found at the normal ratio. */
  readonly raisedFor = new Set<ExampleKind>()
  readonly #ratio = new TraceIdRatioBasedSampler(RATIO)
  #sought: ExampleKind | undefined
  #sinceSought = 0

  seek(sought: ExampleKind | undefined): void {
    this.#sought = sought
    this.#sinceSought = 0
  }

  shouldSample(context: Context, traceId: string): SamplingResult {
    this.calls++
    const isRaised = this.#sought !== undefined && ++this.#sinceSought > SEEK_CALLS_MAX
    if (isRaised && this.#sought !== undefined) this.raisedFor.add(this.#sought)
    const result = isRaised
      ? { decision: SamplingDecision.RECORD_AND_SAMPLED }
      : this.#ratio.shouldSample(context, traceId)
    if (result.decision === SamplingDecision.RECORD_AND_SAMPLED) this.sampled++
    return result
  }

  onEnd({ attributes }: ReadableSpan): void {
    if (this.#sought !== undefined && Number(attributes[`lockstep.votes.${this.#sought}`] ?? 0) > 0)
      this.#sought = undefined
  }

  onStart(): void {
    // Only ended spans carry the vote counts.
  }

  forceFlush(): Promise<void> {
    return Promise.resolve()
  }

  shutdown(): Promise<void> {
    return Promise.resolve()
  }
}
