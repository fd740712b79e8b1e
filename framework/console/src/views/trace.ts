import type { SpanEvent, Trace, TraceSpan } from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import {
  actorLink,
  badge,
  card,
  code,
  facts,
  formatDuration,
  idOf,
  live,
  notice,
  stackTrace,
  time,
} from "../components.ts"
import type { View } from "../layout.ts"
import type { Query } from "../links.ts"
import { type Content, type Markup, markup } from "../markup.ts"
import { NotFound, type Sources } from "../sources.ts"

const INDENT_DEPTH_MAX = 12

interface Extent {
  readonly startMs: number
  readonly durationMs: number
}

/** Shows a trace as a waterfall. Each span unfolds to its attributes, log lines and exceptions. */
export async function traceView(sources: Sources, { id = "" }: Query): Promise<View> {
  const trace = sources.trace(id)
  const root = trace?.spans[0]
  if (trace === undefined || root === undefined)
    throw new NotFound("This trace is not stored. Only lockstep dev stores traces, and it keeps the latest.")
  const call = (await sources.activity.peek())?.calls.findLast(({ traceId }) => traceId === id)
  return {
    section: "Calls",
    // The first span of a caller without tracing is named after a subject.
    title: call === undefined ? root.name : `${call.type}.${call.method}`,
    trail: [["Calls", "/calls"]],
    lead: [call && [actorLink(call), " · "], time(root.startMs), " · trace ", code(trace.traceId)],
    body: live("trace", waterfallOf(trace)),
  }
}

function waterfallOf({ spans, droppedSpans }: Trace): Content {
  const startMs = Math.min(...spans.map((span) => span.startMs))
  const endMs = Math.max(...spans.map((span) => span.startMs + span.durationMs))
  const whole = { startMs, durationMs: Math.max(endMs - startMs, 0.001) }
  const marks = [0, 0.5, 1].map((part) => markup`<span>${formatDuration(part * whole.durationMs)}</span>`)
  const ruler = markup`<div class="ruler" aria-hidden="true"><span>Span</span><div>${marks}</div></div>`
  const size = `${formatCountOf(spans.length, "span")} in ${formatDuration(whole.durationMs)}`
  return [
    droppedSpans > 0 &&
      notice("warn", `The trace is too long: ${formatCountOf(droppedSpans, "span")} left out.`),
    card("Waterfall", [ruler, spans.map((span) => spanOf(span, whole))], size),
  ]
}

function spanOf(span: TraceSpan, whole: Extent): Markup {
  const { spanId, depth, name, source, durationMs, error, attributes, events } = span
  const percentOf = (ms: number): string => `${((100 * ms) / whole.durationMs).toFixed(2)}%`
  const offsetMs = span.startMs - whole.startMs
  const indent = Array.from(
    { length: Math.min(depth, INDENT_DEPTH_MAX) },
    () => markup`<span class="indent"></span>`,
  )
  const colour = error === undefined ? (depth === 0 ? "first" : "second") : "alarm"
  const bar = markup`<svg class="${colour}" role="img" aria-label="starts after ${formatDuration(offsetMs)}"><line x2="100%" y1="50%" y2="50%"/><rect x="${percentOf(offsetMs)}" y="15%" width="${percentOf(Math.max(durationMs, whole.durationMs / 500))}" height="70%" rx="2"/></svg>`
  const details = facts([
    ["Start", `+${formatDuration(offsetMs)}`],
    ...Object.entries(attributes).map(([key, value]) => [key, code(String(value))] as const),
    ...events.map(
      (event) =>
        [
          `${event.name} at +${formatDuration(Math.max(0, event.timeMs - whole.startMs))}`,
          eventOf(event),
        ] as const,
    ),
  ])
  const logs = events.filter((event) => event.name === "log").length
  return markup`<details id="${idOf(`span ${spanId}`)}" class="span"><summary><span class="span-name">${indent}<span>${name} ${badge(source, "plain")} ${error !== undefined && badge("error", "bad")} ${logs > 0 && badge(formatCountOf(logs, "log line"), "accent")}</span></span>${bar}<span>${formatDuration(durationMs)}</span></summary>${error !== undefined && error !== "" && notice("bad", error)}${details}</details>`
}

function eventOf({ attributes }: SpanEvent): Markup {
  const stack = attributes["exception.stacktrace"]
  if (typeof stack === "string") return stackTrace(stack)
  return code(
    Object.entries(attributes)
      .map(([key, value]) => `${key}: ${value}`)
      .join("\n"),
  )
}
