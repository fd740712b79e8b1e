import { request } from "node:http"
import { inspect } from "node:util"
import {
  type Attributes,
  context,
  createContextKey,
  type HrTime,
  propagation,
  ROOT_CONTEXT,
  trace,
  TraceFlags,
} from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from "@opentelemetry/core"
import {
  type ReadableSpan,
  type Sampler,
  SamplingDecision,
  type SpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace"
import { addProcessor, registeredProvider } from "./tracer-provider.ts"

/** The settings of one process's spans under `lockstep dev`. */
export interface DevTracingOptions {
  /** The OTLP/HTTP endpoint for traces of `lockstep dev`. */
  readonly url: string
  /** The name that the console shows beside the spans. */
  readonly service: string
  /** The number of calls that the process traces in each second, after a burst of ten times as many. */
  readonly callsPerSecond: number
}

export interface DevTracing {
  /** True if the spans go only to `lockstep dev`, and so may show the keys of actors. */
  readonly isPrivate: boolean
  shutdown(): Promise<void>
}

const SEND_DELAY_MS = 50
const SEND_TIMEOUT_MS = 5000
const QUEUED_SPANS_MAX = 10_000
const SENT_SPANS_MAX = 1000

/**
 * Sends this process's spans to `lockstep dev`. If the application has registered an OpenTelemetry SDK, that one
 * keeps its sampler and its exporters. Otherwise this function registers a small one.
 */
export function sendSpansToDev(options: DevTracingOptions): DevTracing {
  const sender = new SpanSender(options)
  const registered = registeredProvider()
  if (registered !== undefined) {
    if (!addProcessor(registered, sender))
      process.stderr.write(
        "The console shows no spans of this process, because the registered tracer provider is not that of OpenTelemetry's SDK 2 or newer.\n",
      )
    return { isPrivate: false, shutdown: () => sender.shutdown() }
  }
  const sampler = rateLimitedSampler(options.callsPerSecond, () => sender.dropped++)
  const spanLimits = { attributeValueLengthLimit: 8192 }
  trace.setGlobalTracerProvider(new TracerProvider({ sampler, spanLimits, spanProcessors: [sender] }))
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  const propagators = [new W3CTraceContextPropagator(), new W3CBaggagePropagator()]
  if (!process.env["OTEL_PROPAGATORS"])
    propagation.setGlobalPropagator(new CompositePropagator({ propagators }))
  return {
    isPrivate: true,
    shutdown() {
      trace.disable()
      return sender.shutdown()
    },
  }
}

/** Limits the rate of spans that have no parent in this process. Their descendants share their fate. */
function rateLimitedSampler(perSecond: number, onDrop: () => void): Sampler {
  let [tokens, refilledAtMs] = [10 * perSecond, performance.now()]
  const take = (): boolean => {
    const nowMs = performance.now()
    tokens = Math.min(10 * perSecond, tokens + ((nowMs - refilledAtMs) / 1000) * perSecond)
    refilledAtMs = nowMs
    if (tokens >= 1) return tokens-- > 0
    onDrop()
    return false
  }
  return {
    shouldSample(within, _, name) {
      const parent = trace.getSpanContext(within)
      const isWanted = parent === undefined || (parent.traceFlags & TraceFlags.SAMPLED) !== 0
      const isChild = parent !== undefined && parent.isRemote !== true
      // The console's own listing of keys is no call of the application.
      const isSampled = isWanted && !name.endsWith("/lockstep/keys") && (isChild || take())
      return { decision: isSampled ? SamplingDecision.RECORD_AND_SAMPLED : SamplingDecision.NOT_RECORD }
    },
    toString: () => `RateLimited{${perSecond}}`,
  }
}

/** Posts spans as OTLP's JSON, one request at a time. Spans that cannot be queued or sent are dropped. */
class SpanSender implements SpanProcessor {
  dropped = 0
  readonly #options: DevTracingOptions
  readonly #queue: Array<ReadableSpan> = []
  #timer: NodeJS.Timeout | undefined
  #sending = Promise.resolve()
  #isShutDown = false

  constructor(options: DevTracingOptions) {
    this.#options = options
  }

  onStart(): void {
    // Only ended spans are sent.
  }

  onEnd(span: ReadableSpan): void {
    if (this.#isShutDown) return
    if (this.#queue.length < QUEUED_SPANS_MAX) this.#queue.push(span)
    else this.dropped++
    this.#timer ??= setTimeout(() => void this.forceFlush(), SEND_DELAY_MS).unref()
  }

  forceFlush(): Promise<void> {
    clearTimeout(this.#timer)
    return (this.#sending = this.#sending.then(() => this.#sendQueued()))
  }

  shutdown(): Promise<void> {
    this.#isShutDown = true
    return this.forceFlush()
  }

  async #sendQueued(): Promise<void> {
    while (this.#queue.length > 0) await this.#post(this.#queue.splice(0, SENT_SPANS_MAX))
    this.#timer = undefined
  }

  #post(spans: ReadonlyArray<ReadableSpan>): Promise<void> {
    const { url, service } = this.#options
    const resource = { attributes: attributesOf({ "service.name": service }) }
    const body = {
      resourceSpans: [{ resource, scopeSpans: [{ spans: spans.map(otlpSpanOf) }] }],
      droppedSpans: this.dropped,
    }
    this.dropped = 0
    const headers = { "content-type": "application/json" }
    // Neither the default agent nor `fetch`, which may honour a proxy's settings.
    const options = { method: "POST", headers, agent: false, signal: AbortSignal.timeout(SEND_TIMEOUT_MS) }
    return new Promise((resolve) => {
      // An instrumentation of HTTP must not trace the export of its own spans.
      context.with(UNTRACED, () =>
        request(url, options, (response) => response.resume())
          .on("error", () => void (this.dropped += spans.length))
          .on("close", resolve)
          .end(JSON.stringify(body)),
      )
    })
  }
}

const UNTRACED = ROOT_CONTEXT.setValue(
  createContextKey("OpenTelemetry SDK Context Key SUPPRESS_TRACING"),
  true,
)

function otlpSpanOf(span: ReadableSpan): object {
  const { traceId, spanId } = span.spanContext()
  return {
    traceId,
    spanId,
    parentSpanId: span.parentSpanContext?.spanId,
    name: span.name,
    startTimeUnixNano: nanosecondsOf(span.startTime),
    endTimeUnixNano: nanosecondsOf(span.endTime),
    status: span.status,
    attributes: attributesOf(span.attributes),
    links: span.links.map((link) => ({ traceId: link.context.traceId, spanId: link.context.spanId })),
    events: span.events.map(({ name, time, attributes = {} }) => ({
      name,
      timeUnixNano: nanosecondsOf(time),
      attributes: attributesOf(attributes),
    })),
  }
}

function nanosecondsOf([seconds, nanoseconds]: HrTime): string {
  return `${seconds}${String(Math.floor(nanoseconds)).padStart(9, "0")}`
}

function attributesOf(attributes: Attributes): ReadonlyArray<object> {
  return Object.entries(attributes).map(([key, value]) => {
    if (typeof value === "number") return { key, value: { doubleValue: value } }
    if (typeof value === "boolean") return { key, value: { boolValue: value } }
    const stringValue = typeof value === "string" ? value : inspect(value, { breakLength: Infinity })
    return { key, value: { stringValue } }
  })
}
