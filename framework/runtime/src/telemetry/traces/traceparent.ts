import {
  type Context,
  createTraceState,
  isSpanContextValid,
  ROOT_CONTEXT,
  type Span,
  type SpanContext,
  trace,
  type TraceState,
} from "@opentelemetry/api"
import { BAGGAGE_LENGTH_MAX, withBaggage } from "./baggage.ts"

const TRACEPARENT = /^00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})$/
/**
 * Maximum tracestate length in characters. W3C Trace Context asks vendors to propagate at least this much.
 */
export const TRACESTATE_LENGTH_MAX = 512
const TRACESTATE = /^[ -~]+$/
export const TRACEPARENT_LENGTH = 55
const TRACE_LENGTH_MAX = TRACEPARENT_LENGTH + 1 + TRACESTATE_LENGTH_MAX + 1 + BAGGAGE_LENGTH_MAX

/**
 * Encodes the trace context that is sent in a call's envelope: the W3C traceparent, optionally followed by
 * tracestate and baggage on separate lines. Returns undefined if the span is invalid.
 */
export function encodeTraceContext(span: Span, baggage = ""): string | undefined {
  const traceparent = traceparentOf(span)
  if (traceparent === undefined) return undefined
  const tracestate = tracestateOf(span.spanContext().traceState)
  if (baggage !== "") return `${traceparent}\n${tracestate}\n${baggage}`
  return tracestate === "" ? traceparent : `${traceparent}\n${tracestate}`
}

/** Formats a span's context as a W3C traceparent. Returns undefined if the span is missing or invalid. */
export function traceparentOf(span: Span | undefined): string | undefined {
  const context = span?.spanContext()
  if (context === undefined || !isSpanContextValid(context)) return undefined
  return `00-${context.traceId}-${context.spanId}-${context.traceFlags.toString(16).padStart(2, "0")}`
}

/**
 * Decodes a received trace context for use as a parent. Returns undefined if the traceparent is invalid. A
 * malformed or oversized tracestate or baggage is ignored.
 */
export function decodeTraceContext(text: string): Context | undefined {
  // Fast path for the common case of a bare traceparent. Parsing tracestate and baggage costs more than
  // everything else here.
  if (text.length === TRACEPARENT_LENGTH) {
    const parent = parseTraceparent(text)
    return parent && trace.setSpanContext(ROOT_CONTEXT, parent)
  }
  if (text.length > TRACE_LENGTH_MAX) return undefined
  const [traceparent = "", tracestate = "", baggage = "", ...others] = text.split("\n")
  const parent = parseTraceparent(traceparent)
  if (parent === undefined || others.length > 0) return undefined
  const traceState = createTraceState(isTracestate(tracestate) ? tracestate : "")
  const spanContext = traceState.serialize() === "" ? parent : { ...parent, traceState }
  return withBaggage(trace.setSpanContext(ROOT_CONTEXT, spanContext), baggage)
}

export function parseTraceparent(traceparent: string): SpanContext | undefined {
  const [, traceId, spanId, flags] = TRACEPARENT.exec(traceparent) ?? []
  if (traceId === undefined || spanId === undefined || flags === undefined) return undefined
  const parent = { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true }
  return isSpanContextValid(parent) ? parent : undefined
}

function tracestateOf(state: TraceState | undefined): string {
  const text = state?.serialize() ?? ""
  return isTracestate(text) ? text : ""
}

function isTracestate(text: string): boolean {
  return text.length <= TRACESTATE_LENGTH_MAX && TRACESTATE.test(text)
}
