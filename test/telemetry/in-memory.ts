import {
  context,
  type Context,
  createContextKey,
  createTraceState,
  logs,
  propagation,
  trace,
} from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import { InMemoryLogRecordExporter, LoggerProvider, SimpleLogRecordProcessor } from "@opentelemetry/sdk-logs"
import {
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace"
import { afterAll, beforeAll, beforeEach } from "vitest"

/**
 * Registers an in-memory SDK for all tests of a file. It samples every root, and is reset before each test.
 */
export function inMemory() {
  const exporter = new InMemorySpanExporter()
  const records = new InMemoryLogRecordExporter()
  const spanProcessors = [new SimpleSpanProcessor({ exporter })]
  const provider = new TracerProvider({ spanProcessors })
  const contexts = new AsyncLocalStorageContextManager()
  const logger = new LoggerProvider({ processors: [new SimpleLogRecordProcessor({ exporter: records })] })
  beforeAll(() => {
    context.setGlobalContextManager(contexts.enable())
    logs.setGlobalLoggerProvider(logger)
  })
  beforeEach(() => {
    trace.disable()
    trace.setGlobalTracerProvider(provider)
    exporter.reset()
    records.reset()
  })
  afterAll(async () => {
    trace.disable()
    logs.disable()
    context.disable()
    await provider.shutdown()
    await logger.shutdown()
  })
  const spans = (): ReadonlyArray<ReadableSpan> => exporter.getFinishedSpans()
  const named = (name: string) => spans().filter((span) => span.name === name)
  return { exporter, records, spanProcessors, spans, named }
}

/** Returns the names from a span's root down to the span. A parent that nobody has exported appears as `?`. */
export function pathOf(
  span: ReadableSpan | undefined,
  all: ReadonlyArray<ReadableSpan>,
): ReadonlyArray<string> {
  if (span?.parentSpanContext === undefined) return [span?.name ?? "?"]
  return [
    ...pathOf(
      all.find((one) => isBelow(span, one)),
      all,
    ),
    span.name,
  ]
}

/** Returns the context of a request that has arrived with a tracestate, and with the baggage `tenant` and `secret`. */
export function incoming(traceFlags: number): Context {
  const parent = {
    traceId: "a".repeat(32),
    spanId: "b".repeat(16),
    traceFlags,
    traceState: createTraceState("shop=blue"),
  }
  const baggage = propagation.createBaggage({ tenant: { value: "acme" }, secret: { value: "s" } })
  return propagation.setBaggage(trace.setSpanContext(context.active(), parent), baggage)
}

/** Returns all that a propagator could put into an outgoing request, except the span's id. */
export function outgoing(): string {
  const span = trace.getSpanContext(context.active())
  const baggage = propagation
    .getActiveBaggage()
    ?.getAllEntries()
    .map(([name, { value }]) => `${name}=${value}`)
  const isRefused = context
    .active()
    .getValue(createContextKey("OpenTelemetry SDK Context Key SUPPRESS_TRACING"))
  return isRefused
    ? "none"
    : [span?.traceId.slice(0, 4), span?.traceFlags, span?.traceState?.serialize(), baggage].join(" ")
}

export function isBelow(span: ReadableSpan, parent: ReadableSpan | undefined): boolean {
  return (
    span.parentSpanContext?.spanId === parent?.spanContext().spanId &&
    span.spanContext().traceId === parent?.spanContext().traceId
  )
}
