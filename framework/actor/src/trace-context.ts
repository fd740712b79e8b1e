import { digest } from "@lockstep/core"
import type { ReceivedMessage } from "./messaging.ts"

// A trace context travels as text: `traceparent [\n tracestate [\t stable id \t time of sending] [\n baggage]]`.
// Replicas store that text, and the ids that this file derives. Change either only with `SEMANTICS_VERSION`.

export const TRACEPARENT_LENGTH = 55
/** W3C Trace Context asks vendors to propagate at least this much. */
export const TRACESTATE_LENGTH_MAX = 512
/** Each message, timer, event and run has its own copy of the baggage. */
const STORED_BAGGAGE_LENGTH_MAX = 1024

/** The parts of a trace context. A missing part is empty. */
export interface TraceParts {
  readonly traceparent: string
  readonly tracestate: string
  readonly baggage: string
  /** Only in a message: an id that a restore keeps. */
  readonly stableId: string
  /** Only in a message that has a `send` span: the start of that span. */
  readonly sentMs: string
}

export function splitTrace(trace: string): TraceParts {
  if (trace.length <= TRACEPARENT_LENGTH)
    return { traceparent: trace, tracestate: "", baggage: "", stableId: "", sentMs: "" }
  const [line = "", baggage = ""] = trace.slice(TRACEPARENT_LENGTH + 1).split("\n", 2)
  const [tracestate = "", stableId = "", sentMs = ""] = line.split("\t", 3)
  return { traceparent: trace.slice(0, TRACEPARENT_LENGTH).trimEnd(), tracestate, baggage, stableId, sentMs }
}

export function joinTrace({ traceparent, tracestate, baggage, stableId, sentMs }: TraceParts): string {
  const line = stableId === "" && sentMs === "" ? tracestate : `${tracestate}\t${stableId}\t${sentMs}`
  const rest = baggage === "" ? line : `${line}\n${baggage}`
  return rest === "" ? traceparent : `${traceparent.padEnd(TRACEPARENT_LENGTH)}\n${rest}`
}

/** Whether the sampled flag is set. The service that started the trace sets it, and replicas follow its decision. */
export function isSampled(trace: string): boolean {
  return (Number.parseInt(trace.slice(53, 55), 16) & 1) === 1
}

/** A caller could put anything into a trace context, and a part of a surrogate pair cannot be encoded. */
export function bareTraceOf(trace: string): string {
  return trace.length > TRACEPARENT_LENGTH ? trace.slice(0, TRACEPARENT_LENGTH).toWellFormed() : trace
}

/** Returns the part of a command's trace context that its messages, events and runs inherit. */
export function inheritedTraceOf(trace: string): string {
  if (trace.length <= TRACEPARENT_LENGTH || !TRACEPARENT.test(trace)) return bareTraceOf(trace)
  const { traceparent, tracestate, baggage } = splitTrace(trace)
  return joinTrace({
    traceparent,
    tracestate: firstEntriesOf(tracestate, TRACESTATE_LENGTH_MAX),
    baggage: firstEntriesOf(baggage, STORED_BAGGAGE_LENGTH_MAX),
    stableId: "",
    sentMs: "",
  })
}

/** Returns the whole entries that fit into a length. A list that is not printable ASCII has none. */
export function firstEntriesOf(list: string, lengthMax: number): string {
  const kept = list.length <= lengthMax ? list : list.slice(0, Math.max(0, list.lastIndexOf(",", lengthMax)))
  return /^[ -~]*$/.test(kept) ? kept : ""
}

/** Returns the trace context of a message, given its sender's. If it is sampled, the message gets a `send` span. */
export function sentTraceOf(trace: string, sentMs: number): string {
  return hasSpans(trace) ? joinTrace({ ...splitTrace(trace), sentMs: String(sentMs) }) : trace
}

/**
 * Returns the trace context under which a message's handler runs, given the one that the message carries. It names the
 * message's `send` span, if there is one. For a recurring timer, it names the root of the firing's own trace.
 */
export function handlerTraceOf(trace: string, { kind, id }: Pick<ReceivedMessage, "kind" | "id">): string {
  if (kind !== "recurring")
    return isSampled(trace) && splitTrace(trace).sentMs !== "" ? childOf(trace, id) : trace
  if (!TRACEPARENT.test(trace)) return trace
  const ids = digest(`${bareTraceOf(trace)}\0${id}`)
  return `00-${ids.slice(0, 32)}-${ids.slice(32, 48)}-${trace.slice(53)}`
}

/** Returns the trace context that names the span of a run, or of one of its steps. */
export function runTraceOf(run: { readonly trace: string; readonly token: string }, step = 0): string {
  return childOf(run.trace, `${run.token} ${step}`)
}

function childOf(trace: string, name: string): string {
  if (!hasSpans(trace)) return trace
  return trace.slice(0, 36) + digest(`${bareTraceOf(trace)}\0${name}`).slice(0, 16) + trace.slice(52)
}

function hasSpans(trace: string): boolean {
  return isSampled(trace) && TRACEPARENT.test(trace)
}

/**
 * Returns the form in which an event stores an inherited trace context. Earlier clients pass that text on as a
 * traceparent, so tracestate and baggage go into the further field that W3C allows a later version to have.
 */
export function eventTraceOf(trace: string): string {
  if (trace.length <= TRACEPARENT_LENGTH) return trace
  const { traceparent, tracestate, baggage } = splitTrace(trace)
  return `01${traceparent.slice(2)}-${tracestate}\t${baggage}`
}

/** Returns the W3C headers in an event's trace context. */
export function eventHeadersOf(
  trace: string,
): Partial<Pick<TraceParts, "traceparent" | "tracestate" | "baggage">> {
  if (trace.length <= TRACEPARENT_LENGTH) return trace === "" ? {} : { traceparent: trace }
  const [tracestate, baggage] = trace.slice(TRACEPARENT_LENGTH + 1).split("\t", 2)
  const traceparent = `00${trace.slice(2, TRACEPARENT_LENGTH)}`
  return { traceparent, ...(tracestate && { tracestate }), ...(baggage && { baggage }) }
}

const TRACEPARENT = /^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(?:\n|$)/
