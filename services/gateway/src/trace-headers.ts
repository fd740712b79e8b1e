import {
  type Context,
  createTraceState,
  propagation,
  type TextMapGetter,
  trace,
  type TraceState,
} from "@opentelemetry/api"
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from "@opentelemetry/core"

/**
 * Adds the caller's trace context and baggage to `base`. The registered propagator chooses the headers. Without
 * one, they are those of the W3C, unless `OTEL_PROPAGATORS` turns propagation off.
 */
export function extractTraceContext(base: Context, headers: Headers): Context {
  const isRegistered = propagation.fields().length > 0
  if (!isRegistered && (!headers.has("traceparent") || isPropagationOff())) return base
  const extracted = (isRegistered ? propagation : W3C).extract(base, headers, GETTER)
  const parent = trace.getSpanContext(extracted)
  if (parent === undefined || parent === trace.getSpanContext(base)) return extracted
  const { traceState: read, ...ids } = parent
  const header = headers.get("tracestate")
  const traceState = read === undefined || header === null ? read : parseTracestate(header)
  const traceFlags = ids.traceFlags & KNOWN_FLAGS
  return trace.setSpanContext(extracted, { ...ids, traceFlags, ...(traceState && { traceState }) })
}

/** "Sampled" and "random". The other flags must not be passed on. */
const KNOWN_FLAGS = 0b11

const W3C = new CompositePropagator({
  propagators: [new W3CTraceContextPropagator(), new W3CBaggagePropagator()],
})

const GETTER: TextMapGetter<Headers> = {
  keys: (headers) => [...headers.keys()],
  get: (headers, name) => headers.get(name) ?? undefined,
}

function isPropagationOff(): boolean {
  return process.env["OTEL_PROPAGATORS"]?.trim().toLowerCase() === "none"
}

const MEMBER = /^[a-z\d][a-z\d_*/@-]{0,255}=[ -<>-~]{1,256}$/
const MEMBERS_MAX = 32
const LENGTH_MAX = 512
/** Longer members are the first to leave a tracestate that is too long. */
const SHORT_MEMBER_LENGTH_MAX = 128

/**
 * Reads a tracestate as W3C Trace Context asks. OpenTelemetry's parser drops some valid keys, keeps parts of an
 * invalid list, and lets one long member displace the others.
 */
function parseTracestate(header: string): TraceState | undefined {
  const members = header.split(",").flatMap((member) => member.trim() || [])
  if (members.length > MEMBERS_MAX || !members.every((member) => MEMBER.test(member))) return undefined
  while (members.join().length > LENGTH_MAX) {
    const longOrLast = members.findLastIndex(({ length }) => length > SHORT_MEMBER_LENGTH_MAX)
    members.splice(longOrLast, 1)
  }
  let state: TraceState | undefined
  for (const [key = "", value = ""] of members.toReversed().map((member) => member.split("=")))
    state = (state ?? createTraceState()).set(key, value)
  return state
}
