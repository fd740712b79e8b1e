import type { IncomingMessage } from "node:http"
import { unescape } from "node:querystring"
import {
  type Attributes,
  context,
  type Context,
  createNoopMeter,
  type Histogram,
  isSpanContextValid,
  type MeterProvider,
  metrics,
  ProxyTracerProvider,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
  TraceFlags,
  type Tracer,
  type UpDownCounter,
} from "@opentelemetry/api"
import { getRPCMetadata } from "@opentelemetry/core"
import { withTraceContext } from "lockstep/dynamic"
import { extractTraceContext } from "./trace-headers.ts"
import { pathOf } from "./url.ts"

type Handler = (request: Request) => Promise<Response>

/** Hono's server for Node passes this after the request. */
interface Bindings {
  readonly incoming?: Partial<IncomingMessage>
}

interface TelemetryOptions {
  readonly basePath: string
  /** Whether spans may show the path. Its keys and run ids may be personal data. */
  readonly traceKeys?: boolean | undefined
}

/**
 * Gives a fetch handler the span and the metrics of an HTTP server, by OpenTelemetry's conventions. They end with
 * the response's headers. An instrumented server that mounts the handler has both already, and only learns the
 * route. Without an SDK, the caller's trace context is still passed on.
 */
export function withTelemetry(handler: Handler, options: TelemetryOptions): Handler {
  return (request, bindings?: Bindings) => {
    const active = context.active()
    if (isInstrumented(active)) return answerMounted(handler, request, options)
    const base =
      active === ROOT_CONTEXT || trace.getSpanContext(active)?.isRemote === true
        ? active
        : trace.deleteSpan(active)
    const parent = extractTraceContext(base, request.headers)
    if (registeredTracer() !== undefined || registeredInstruments() !== undefined)
      return answerObserved(handler, request, { ...options, parent, incoming: bindings?.incoming })
    return parent === active ? handler(request) : withTraceContext(parent, () => handler(request))
  }
}

/** What the gateway finds out while it answers a request. */
interface Findings {
  readonly caller?: string | undefined
  /** A class or `Class/method` that exists. Other names must not become routes, because callers choose them. */
  readonly target?: string | undefined
  /** The `code` of the problem in the response. */
  readonly problem?: string | undefined
}

const findingsByRequest = new WeakMap<Request, Findings>()

/** Adds to the telemetry of a request, if it has any. */
export function annotate(request: Request, findings: Findings): void {
  const known = findingsByRequest.get(request)
  if (known !== undefined) Object.assign(known, findings)
}

/** Reports the refusal of a request that is too malformed to reach the handler. */
export function reportUnparsed(
  { status, code }: { readonly status: number; readonly code: string },
  scheme: "http" | "https",
): void {
  if (isInstrumented(context.active())) return
  const common = { "http.request.method": "_OTHER", "url.scheme": scheme, ...statusAttributesOf(status) }
  const attributes = { ...common, ...ownAttributesOf({ problem: code }) }
  registeredTracer()?.startSpan("HTTP", { kind: SpanKind.SERVER, attributes }, ROOT_CONTEXT).end()
  registeredInstruments()?.duration.record(0, common)
}

/** Whether a span of this process already covers the request. One that has ended is left from the server's start. */
function isInstrumented(active: Context): boolean {
  if (getRPCMetadata(active) !== undefined) return true
  const span = trace.getSpan(active)
  if (span === undefined) return false
  const ids = span.spanContext()
  const hasEnded = (ids.traceFlags & TraceFlags.SAMPLED) !== 0 && !span.isRecording()
  return isSpanContextValid(ids) && ids.isRemote !== true && !hasEnded
}

async function answerMounted(
  handler: Handler,
  request: Request,
  { basePath }: TelemetryOptions,
): Promise<Response> {
  const server = getRPCMetadata(context.active())
  const findings: Findings = {}
  findingsByRequest.set(request, findings)
  const response = await handler(request)
  const route = routeOf(pathOf(request.url, basePath), findings)
  if (server !== undefined && route !== undefined) server.route = basePath + route
  const span = server?.span ?? trace.getActiveSpan()
  if (span?.isRecording() === true) span.setAttributes(ownAttributesOf(findings))
  return response
}

const METHODS = new Set("CONNECT DELETE GET HEAD OPTIONS PATCH POST PUT QUERY TRACE".split(" "))
const PROBES = new Set(["/healthz", "/readyz"])

interface Observation extends TelemetryOptions {
  readonly parent: Context
  readonly incoming: Bindings["incoming"]
}

async function answerObserved(
  handler: Handler,
  request: Request,
  observation: Observation,
): Promise<Response> {
  const { basePath, parent, incoming, traceKeys } = observation
  const [startMs, path, instruments] = [
    performance.now(),
    pathOf(request.url, basePath),
    registeredInstruments(),
  ]
  const [method, verb] = METHODS.has(request.method) ? [request.method, request.method] : ["_OTHER", "HTTP"]
  const common = {
    "http.request.method": method,
    "url.scheme": request.url.slice(0, request.url.indexOf(":")),
  }
  const nameOf = (route?: string): string => (route === undefined ? verb : `${verb} ${basePath}${route}`)
  const shownPathOf = (route = "/REDACTED"): string => basePath + (traceKeys === true ? path : route)
  // A supervisor's probes would fill the backend with traces.
  const tracer = PROBES.has(path) && trace.getSpan(parent) === undefined ? undefined : registeredTracer()
  const findings: Findings = {}
  findingsByRequest.set(request, findings)
  let route = routeOf(path, findings)
  const attributes = { ...common, "url.path": shownPathOf(route) }
  const span = tracer?.startSpan(nameOf(route), { kind: SpanKind.SERVER, attributes }, parent)
  if (span?.isRecording() === true) describeConnection(span, request, incoming)
  const within = span === undefined ? parent : trace.setSpan(parent, span)
  instruments?.active.add(1, common)
  let status = 500
  try {
    const response = await withTraceContext(within, () => handler(request))
    status = response.status
    return response
  } finally {
    route = routeOf(path, findings)
    const result = {
      ...common,
      ...statusAttributesOf(status),
      ...(route !== undefined && { "http.route": basePath + route }),
      ...(incoming?.httpVersion !== undefined && { "network.protocol.version": incoming.httpVersion }),
    }
    instruments?.active.add(-1, common)
    instruments?.duration.record((performance.now() - startMs) / 1000, result, within)
    if (span?.isRecording() === true) {
      span.setAttributes({ ...result, ...ownAttributesOf(findings), "url.path": shownPathOf(route) })
      if (status >= 500) span.setStatus({ code: SpanStatusCode.ERROR })
      span.updateName(nameOf(route)).end()
    }
  }
}

/** Returns the template of a path, as the OpenAPI document has it. It contains no text of the caller's. */
function routeOf(path: string, { target }: Findings): string | undefined {
  if (path.startsWith("/actors/")) {
    const segments = path.replace(/\/$/, "").split("/").slice(2)
    if (target === undefined)
      return segments.length < 3 ? "/actors/{class}" : "/actors/{class}/{key}/{method}"
    const isListing = unescape(segments.join("/")) === target
    return `/actors/${isListing ? target : target.replace(/\/(?=[^/]*$)/, "/{key}/")}`
  }
  if (path.startsWith("/events/")) return `/events/${target ?? "{class}"}`
  if (path.startsWith("/runs/"))
    return /^\/runs\/.+\/cancel\/?$/.test(path) ? "/runs/{id}/cancel" : "/runs/{id}"
  return path === "/openapi.json" || PROBES.has(path) ? path : undefined
}

const USER_AGENT_LENGTH_MAX = 512

/** Leaves out the query and the other headers, which may hold arguments and tokens. */
function describeConnection(span: Span, request: Request, incoming: Bindings["incoming"]): void {
  const url = URL.parse(request.url)
  const attributes = {
    "http.request.method_original": METHODS.has(request.method) ? undefined : request.method,
    "server.address": url?.hostname.replaceAll(/[[\]]/g, ""),
    "server.port": Number(url?.port) || (url?.protocol === "https:" ? 443 : 80),
    "network.peer.address": incoming?.socket?.remoteAddress,
    "network.peer.port": incoming?.socket?.remotePort,
    "user_agent.original": request.headers.get("user-agent")?.slice(0, USER_AGENT_LENGTH_MAX),
  }
  for (const [name, value] of Object.entries(attributes))
    if (value !== undefined) span.setAttribute(name, value)
}

/** A status below 500 is no error of a server. */
function statusAttributesOf(status: number): Attributes {
  return { "http.response.status_code": status, ...(status >= 500 && { "error.type": String(status) }) }
}

function ownAttributesOf({ caller, problem }: Findings): Attributes {
  return {
    ...(caller !== undefined && { "lockstep.caller": caller }),
    ...(problem !== undefined && { "lockstep.problem": problem }),
  }
}

const SCOPE = "lockstep/gateway"

function registeredTracer(): Tracer | undefined {
  const provider = trace.getTracerProvider()
  return provider instanceof ProxyTracerProvider
    ? provider.getDelegateTracer(SCOPE)
    : provider.getTracer(SCOPE)
}

interface Instruments {
  readonly duration: Histogram
  readonly active: UpDownCounter
}

const BOUNDARIES_S = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10]

let cached: { readonly provider: MeterProvider; readonly instruments: Instruments | undefined } | undefined

/** The application may register its SDK after it has created the gateway. */
function registeredInstruments(): Instruments | undefined {
  const provider = metrics.getMeterProvider()
  if (cached?.provider === provider) return cached.instruments
  const meter = provider.getMeter(SCOPE)
  const duration = meter.createHistogram("http.server.request.duration", {
    unit: "s",
    description: "Time from a request's arrival to the headers of its response.",
    advice: { explicitBucketBoundaries: BOUNDARIES_S },
  })
  const active = meter.createUpDownCounter("http.server.active_requests", {
    unit: "{request}",
    description: "Requests that wait for their response.",
  })
  cached = { provider, instruments: meter === createNoopMeter() ? undefined : { duration, active } }
  return cached.instruments
}
