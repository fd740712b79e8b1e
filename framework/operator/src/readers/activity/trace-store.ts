import type { SpanAttributes, Trace, TraceSpan } from "./activity.ts"
import type { ReceivedSpan } from "./otlp.ts"

/** The approximate memory that all traces may take, and one of them. */
const STORE_BYTES_MAX = 48 * 1024 * 1024
const TRACE_BYTES_MAX = 2 * 1024 * 1024
/** The estimated memory of a span, and of an attribute or an event, beyond its text. */
const SPAN_BYTES = 400
const ITEM_BYTES = 40

/** Keeps the most recent traces in memory. */
export class TraceStore {
  readonly #bytesMax: number
  /** In the order of their latest spans. */
  readonly #traces = new Map<string, StoredTrace>()
  #bytes = 0

  constructor(bytesMax = STORE_BYTES_MAX) {
    this.#bytesMax = bytesMax
  }

  add(spans: ReadonlyArray<ReceivedSpan>): void {
    for (const span of spans.flatMap(placementsOf)) this.#add(span)
    for (const [traceId, { bytes }] of this.#traces) {
      if (this.#bytes <= this.#bytesMax) break
      this.#traces.delete(traceId)
      this.#bytes -= bytes
    }
  }

  get(traceId: string): Trace | undefined {
    const stored = this.#traces.get(traceId)
    return stored && { traceId, spans: waterfallOf(stored.spans), droppedSpans: stored.dropped }
  }

  #add(span: ReceivedSpan): void {
    const stored = this.#traces.get(span.traceId) ?? { spans: new Map(), bytes: 0, dropped: 0 }
    if (stored.spans.has(span.spanId)) return
    const bytes = bytesOf(span)
    if (stored.bytes + bytes > TRACE_BYTES_MAX) return void stored.dropped++
    stored.spans.set(span.spanId, span)
    stored.bytes += bytes
    this.#bytes += bytes
    this.#traces.delete(span.traceId)
    this.#traces.set(span.traceId, stored)
  }
}

interface StoredTrace {
  readonly spans: Map<string, ReceivedSpan>
  bytes: number
  dropped: number
}

/** In `multiMaster`, a `replicate` span is a trace of its own. The console shows it under the calls that it links. */
function placementsOf(span: ReceivedSpan): ReadonlyArray<ReceivedSpan> {
  if (span.name !== "replicate" || span.parentSpanId !== undefined) return [span]
  return span.links.map(({ traceId, spanId }) => ({ ...span, traceId, parentSpanId: spanId, links: [] }))
}

function bytesOf({ name, error = "", attributes, events, links }: ReceivedSpan): number {
  const own =
    SPAN_BYTES + name.length + error.length + attributeBytesOf(attributes) + links.length * SPAN_BYTES
  return events.reduce(
    (sum, one) => sum + SPAN_BYTES + one.name.length + attributeBytesOf(one.attributes),
    own,
  )
}

function attributeBytesOf(attributes: SpanAttributes): number {
  let bytes = 0
  for (const [name, value] of Object.entries(attributes))
    bytes += ITEM_BYTES + name.length + String(value).length
  return bytes
}

/** A span whose parent has not arrived, as under a caller that exports nothing, stands at the top level. */
function waterfallOf(spans: ReadonlyMap<string, ReceivedSpan>): ReadonlyArray<TraceSpan> {
  const children = Map.groupBy(
    [...spans.values()].toSorted((a, b) => a.startMs - b.startMs),
    ({ parentSpanId = "" }) => (spans.has(parentSpanId) ? parentSpanId : ""),
  )
  const rows: Array<TraceSpan> = []
  const pending: Array<{ readonly span: ReceivedSpan; readonly depth: number; readonly source: string }> = []
  const queueChildren = (parent: (typeof pending)[number] | undefined): void => {
    for (const span of children.get(parent?.span.spanId ?? "")?.toReversed() ?? []) {
      const inherited = parent?.span.service === span.service ? parent.source : span.service
      const source = String(span.attributes["lockstep.replica"] ?? inherited)
      pending.push({ span, depth: (parent?.depth ?? -1) + 1, source })
    }
  }
  queueChildren(undefined)
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    const { spanId, name, startMs, durationMs, error, attributes, events } = next.span
    rows.push({
      spanId,
      depth: next.depth,
      name,
      source: next.source,
      startMs,
      durationMs,
      error,
      attributes,
      events,
    })
    queueChildren(next)
  }
  return rows
}
