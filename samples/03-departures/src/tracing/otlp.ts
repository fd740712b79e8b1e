/** The fields of an OTLP/JSON span that this sample reads. */
export interface Span {
  readonly traceId: string
  readonly spanId: string
  readonly parentSpanId?: string
  readonly name: string
  readonly kind: number
  /** Nanoseconds since 1970, in decimal. */
  readonly startTimeUnixNano: string
  readonly endTimeUnixNano: string
  readonly attributes: ReadonlyArray<Attribute>
  readonly status: { readonly code?: number; readonly message?: string }
}

export interface Attribute {
  readonly key: string
  readonly value: Readonly<Record<string, unknown>>
}

/** Spans of one process. */
export interface ResourceSpans {
  readonly resource: { readonly attributes: ReadonlyArray<Attribute> }
  readonly scopeSpans: ReadonlyArray<{ readonly scope: unknown; readonly spans: ReadonlyArray<Span> }>
}

export const CLIENT = 3
export const ERROR = 2

/** Span kind names, indexed by their OTLP numbers. */
export const KINDS = ["unspecified", "internal", "server", "client", "producer", "consumer"]

/** Returns an attribute's value as text, or an empty string if it is absent. */
export function textOf(attributes: ReadonlyArray<Attribute>, key: string): string {
  const value = attributes.find((attribute) => attribute.key === key)?.value ?? {}
  const [content] = Object.values(value)
  if (content === undefined) return ""
  return typeof content === "string" ? content : JSON.stringify(content)
}

export function durationMs(span: Span): number {
  return Number(BigInt(span.endTimeUnixNano) - BigInt(span.startTimeUnixNano)) / 1e6
}
