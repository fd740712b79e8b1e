import { firstEntriesOf, splitTrace, TRACEPARENT_LENGTH, TRACESTATE_LENGTH_MAX } from "@lockstep/actor"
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

export { TRACEPARENT_LENGTH, TRACESTATE_LENGTH_MAX }

const TRACEPARENT = /^00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})$/
const TRACESTATE_ENTRY = /^([a-z\d][a-z\d_*/@-]{0,255})=([^=]{1,256})$/
const TRACESTATE_ENTRIES_MAX = 32
/** W3C Trace Context shortens a tracestate by the entries that are longer than this, and then from its end. */
const LONG_ENTRY_LENGTH = 128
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
  const { traceparent, tracestate, baggage } = splitTrace(text)
  const parent = parseTraceparent(traceparent)
  if (parent === undefined || text[TRACEPARENT_LENGTH] !== "\n" || text.split("\n").length > 3)
    return undefined
  const traceState = parseTracestate(tracestate)
  const spanContext = traceState === undefined ? parent : { ...parent, traceState }
  return withBaggage(trace.setSpanContext(ROOT_CONTEXT, spanContext), baggage)
}

/** Returns the id of the span that a valid trace context names. */
export function spanIdOf(text: string): string {
  return text.slice(36, 52)
}

export function parseTraceparent(traceparent: string): SpanContext | undefined {
  const [, traceId, spanId, flags] = TRACEPARENT.exec(traceparent) ?? []
  if (traceId === undefined || spanId === undefined || flags === undefined) return undefined
  const parent = { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true }
  return isSpanContextValid(parent) ? parent : undefined
}

function tracestateOf(state: TraceState | undefined): string {
  if (state === undefined) return ""
  const text = state.serialize()
  const shortened =
    text.length <= TRACESTATE_LENGTH_MAX
      ? text
      : text
          .split(",")
          .filter(({ length }) => length <= LONG_ENTRY_LENGTH)
          .join(",")
  return firstEntriesOf(shortened, TRACESTATE_LENGTH_MAX)
}

/** `createTraceState(text)` would drop keys that W3C Trace Context allows. */
function parseTracestate(text: string): TraceState | undefined {
  if (firstEntriesOf(text, TRACESTATE_LENGTH_MAX) !== text) return undefined
  let state: TraceState | undefined
  for (const entry of text.split(",", TRACESTATE_ENTRIES_MAX).toReversed()) {
    const [, key, value] = TRACESTATE_ENTRY.exec(entry.trim()) ?? []
    if (key !== undefined && value !== undefined) state = (state ?? createTraceState()).set(key, value)
  }
  return state
}
