import { bareTraceOf } from "@lockstep/actor"
import { type SpanOptions, SpanStatusCode } from "@opentelemetry/api"
import { registeredTracer } from "./in-commands.ts"
import { decodeTraceContext, parseTraceparent } from "./traceparent.ts"

/**
 * A finished span that belongs to no single replica: a message's `send`, a firing's root, a run or a step. Every
 * replica derives the same id for it, so replicated state can name it as a parent.
 */
export interface DerivedSpan extends Pick<SpanOptions, "kind" | "attributes" | "links"> {
  readonly name: string
  /** The trace context that names this span. */
  readonly trace: string
  /** The trace context that names its parent. Undefined for a root. */
  readonly parent: string | undefined
  readonly startMs: number
  readonly endMs: number
  /** The message of the status `ERROR`. */
  readonly failure?: string | undefined
}

/** Hands a derived span to the SDK. */
export function exportDerivedSpan({
  name,
  trace,
  parent,
  startMs,
  endMs,
  failure,
  ...options
}: DerivedSpan): void {
  const [own, above] = [parseTraceparent(bareTraceOf(trace)), decodeTraceContext(parent ?? trace)]
  if (own === undefined || above === undefined) return
  // The start may come from another machine's clock.
  const startTime = Math.min(startMs, endMs)
  const span = registeredTracer()?.startSpan(name, { ...options, startTime }, above)
  if (span?.isRecording() !== true) return
  // OpenTelemetry's API cannot choose an id, but exporters read these fields only once the span has ended.
  Reflect.set(span.spanContext(), "spanId", own.spanId)
  // A root starts below itself, which gives it the trace's id and sampling decision. SDK 1 has the second field.
  if (parent === undefined)
    for (const field of ["parentSpanContext", "parentSpanId"]) Reflect.set(span, field, undefined)
  if (failure !== undefined) span.setStatus({ code: SpanStatusCode.ERROR, message: failure })
  span.end(endMs)
}
