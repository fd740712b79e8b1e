import type { SpanAttributes, SpanEvent, TraceSpan } from "./activity.ts"

/** A span as a program has exported it. */
export interface ReceivedSpan extends Omit<TraceSpan, "depth" | "source"> {
  readonly traceId: string
  readonly parentSpanId: string | undefined
  /** The `service.name` of the exporting program. */
  readonly service: string
  readonly links: ReadonlyArray<{ readonly traceId: string; readonly spanId: string }>
}

const TEXT_LENGTH_MAX = 8192
const STATUS_ERROR = 2

/** Reads an OTLP export request in its JSON form. Leaves out spans that lack an id or a time. */
export function decodeOtlpSpans(request: unknown): ReadonlyArray<ReceivedSpan> {
  return listOf(fieldsOf(request)["resourceSpans"]).flatMap(({ resource, scopeSpans }) => {
    const service = String(attributesOf(fieldsOf(resource)["attributes"])["service.name"] ?? "unknown")
    return listOf(scopeSpans).flatMap(({ spans }) =>
      listOf(spans).flatMap((one) => spanOf(one, service) ?? []),
    )
  })
}

type Fields = Readonly<Record<string, unknown>>

function spanOf(span: Fields, service: string): ReceivedSpan | undefined {
  const [traceId, spanId] = [idOf(span["traceId"], 32), idOf(span["spanId"], 16)]
  const [startMs, endMs] = [
    millisecondsOf(span["startTimeUnixNano"]),
    millisecondsOf(span["endTimeUnixNano"]),
  ]
  if (traceId === undefined || spanId === undefined || !Number.isFinite(startMs + endMs)) return undefined
  const { code, message } = fieldsOf(span["status"])
  return {
    traceId,
    spanId,
    parentSpanId: idOf(span["parentSpanId"], 16),
    service,
    name: textOf(span["name"]),
    startMs,
    durationMs: Math.max(0, endMs - startMs),
    error: code === STATUS_ERROR || code === "STATUS_CODE_ERROR" ? textOf(message) || "error" : undefined,
    attributes: attributesOf(span["attributes"]),
    events: listOf(span["events"]).map((event) => eventOf(event, startMs)),
    links: listOf(span["links"]).map((link) => ({
      traceId: idOf(link["traceId"], 32) ?? "",
      spanId: idOf(link["spanId"], 16) ?? "",
    })),
  }
}

function eventOf({ name, timeUnixNano, attributes }: Fields, startMs: number): SpanEvent {
  const timeMs = millisecondsOf(timeUnixNano)
  return {
    name: textOf(name),
    timeMs: Number.isFinite(timeMs) ? timeMs : startMs,
    attributes: attributesOf(attributes),
  }
}

function attributesOf(list: unknown): SpanAttributes {
  return Object.fromEntries(listOf(list).map(({ key, value }) => [textOf(key), valueOf(fieldsOf(value))]))
}

function valueOf(value: Fields): SpanAttributes[string] {
  const { stringValue, boolValue, intValue, doubleValue = intValue } = value
  if (typeof stringValue === "string") return textOf(stringValue)
  if (typeof boolValue === "boolean") return boolValue
  const number = numberOf(doubleValue)
  return Number.isFinite(number) ? number : textOf(JSON.stringify(value))
}

function millisecondsOf(nanoseconds: unknown): number {
  return numberOf(nanoseconds) / 1e6
}

/** OTLP writes 64-bit integers as numbers or as strings. */
function numberOf(value: unknown): number {
  return typeof value === "number" || typeof value === "string" ? Number(value) : Number.NaN
}

function idOf(id: unknown, length: number): string | undefined {
  return typeof id === "string" && id.length === length && /^[\da-f]+$/i.test(id)
    ? id.toLowerCase()
    : undefined
}

function textOf(text: unknown): string {
  if (typeof text !== "string") return ""
  // A slice would keep the whole text in memory.
  return text.length <= TEXT_LENGTH_MAX ? text : Buffer.from(text.slice(0, TEXT_LENGTH_MAX)).toString()
}

function listOf(list: unknown): ReadonlyArray<Fields> {
  return Array.isArray(list) ? list.map(fieldsOf) : []
}

export function fieldsOf(value: unknown): Fields {
  return typeof value === "object" && value !== null ? (value as Fields) : {} // parsed JSON
}
