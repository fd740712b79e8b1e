import { context, propagation, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import { type RPCMetadata, RPCType, setRPCMetadata } from "@opentelemetry/core"
import { B3Propagator } from "@opentelemetry/propagator-b3"
import { Command, Replicated, stateMachine } from "lockstep"
import { type Development, develop } from "lockstep/develop"
import { createGateway, createToken, type GatewayServer, hashToken, serveGateway } from "@lockstep/gateway"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { inMemory, isBelow } from "../telemetry/in-memory.ts"
import { Meters } from "../telemetry/meters.ts"

@Replicated({
  name: "home/Door",
  version: 1,
  onError: "rollback",
  mode: stateMachine({ faults: 0, faultModel: "crash" }),
})
class Door {
  @Command()
  knock(word: string): string {
    return decodeURI(word)
  }
}

const { spans, named } = inMemory()
const [TOKEN, TRACE, SPAN] = [createToken(), "ab".repeat(16), "cd".repeat(8)]
const [KNOCK, ROUTE] = ["/actors/home/Door/secret/knock", "/api/actors/home/Door/{key}/knock"]
let development: Development
let server: GatewayServer

beforeAll(async () => {
  development = await develop([Door], { onEvent: () => undefined })
  const callers = [{ name: "web", tokenHashes: [hashToken(TOKEN)] }]
  const connect = { servers: development.servers }
  server = await serveGateway({ connect, callers, port: 0, basePath: "/api", onError: () => undefined })
})

afterAll(async () => {
  await server.close()
  await development.close()
})

const served = () =>
  spans().filter(({ kind, name }) => kind === SpanKind.SERVER && !name.startsWith("process"))
const measured = async (meters: Meters) =>
  (await meters.collect()).filter(({ name }) => name.startsWith("http."))

async function send(method: string, path: string, headers = {}, body: string | null = null): Promise<number> {
  const response = await fetch(server.url + path, {
    method,
    body,
    headers: { authorization: `Bearer ${TOKEN}`, ...headers },
  })
  await response.text()
  return response.status
}

it("puts a call below the request's span, and passes the tracestate on", async () => {
  await send("POST", `${KNOCK}?word=secret`, { traceparent: `01-${TRACE}-${SPAN}-01-x`, tracestate: "a=1" })
  const [request] = named(`POST ${ROUTE}`)
  expect(request?.parentSpanContext).toMatchObject({ traceId: TRACE, spanId: SPAN })
  expect(request?.attributes).toEqual({
    "http.request.method": "POST",
    "http.response.status_code": 200,
    "http.route": ROUTE,
    "url.path": ROUTE,
    "url.scheme": "http",
    "server.address": "127.0.0.1",
    "server.port": server.port,
    "network.peer.address": "127.0.0.1",
    "network.peer.port": expect.any(Number),
    "network.protocol.version": "1.1",
    "user_agent.original": "node",
    "lockstep.caller": "web",
  })
  expect(named("home/Door/knock").map((call) => isBelow(call, request))).toEqual([true])
  expect(named("apply home/Door/knock")[0]?.spanContext().traceState?.serialize()).toBe("a=1")
})

it.each([
  [200, "GET /api/actors/home/Door", () => send("GET", "/actors/home%2FDoor/")],
  [400, `POST ${ROUTE}`, () => send("POST", KNOCK, {}, "secret")],
  [401, "GET /api/events/{class}", () => send("GET", "/events/secret", { authorization: "Bearer secret" })],
  [404, "POST /api/actors/{class}/{key}/{method}", () => send("POST", "/actors/home/Door/a/secret")],
  [404, "GET /api/runs/{id}", () => send("GET", "/runs/secret")],
  [404, "POST /api/runs/{id}/cancel", () => send("POST", "/runs/secret/cancel")],
  [404, "GET", () => send("GET", "/secret")],
  [405, "HTTP /api/openapi.json", () => send("PURGE", "/openapi.json")],
  [431, "HTTP", () => send("GET", "/", { cookie: "secret".repeat(4000) })],
  [500, `POST ${ROUTE}`, () => send("POST", KNOCK, {}, '["%"]')],
])("reports a %i as %s, without the caller's text", async (status, name, request) => {
  await using meters = new Meters()
  expect(await request()).toBe(status)
  const attributes = { "http.response.status_code": status, ...(status === 500 && { "error.type": "500" }) }
  const code = status === 500 ? SpanStatusCode.ERROR : SpanStatusCode.UNSET
  expect(served()).toMatchObject([{ name, attributes, status: { code } }])
  const [duration, active] = await measured(meters)
  expect(duration).toMatchObject({ name: "http.server.request.duration", attributes, value: { count: 1 } })
  expect(active?.value).toBe(status === 431 ? undefined : 0)
  expect(JSON.stringify([served()[0]?.attributes, duration])).not.toContain("secret")
})

it("counts probes and unsampled requests, and gives them no span", async () => {
  await using meters = new Meters()
  await send("GET", "/healthz")
  await send("POST", `${KNOCK}?word=a`, { traceparent: `00-${TRACE}-${SPAN}-00` })
  expect(spans()).toEqual([])
  const routes = (await measured(meters)).flatMap(({ attributes }) => attributes["http.route"] ?? [])
  expect(routes).toEqual(["/api/healthz", ROUTE])
})

it("reads the headers of the registered propagator, and no others", async () => {
  propagation.setGlobalPropagator(new B3Propagator())
  onTestFinished(() => propagation.disable())
  await send("GET", "/", { b3: `${TRACE}-${SPAN}-1` })
  await send("GET", "/", { traceparent: `00-${TRACE}-${SPAN}-01` })
  expect(served().map((span) => span.parentSpanContext?.spanId)).toEqual([SPAN, undefined])
})

it("gives a call one span under compactTraces", async () => {
  await using gateway = createGateway({
    connect: { servers: development.servers, compactTraces: true },
    callers: "open",
  })
  await gateway.fetch(new Request(`http://localhost${KNOCK}?word=a`, { method: "POST" }))
  expect(spans().map(({ name }) => name)).toEqual(["home/Door/knock", "POST /actors/home/Door/{key}/knock"])
})

it("leaves the span and the metrics to an instrumented server, but not to a span that has ended", async () => {
  await using meters = new Meters()
  const connect = { servers: development.servers, traceKeys: true }
  await using gateway = createGateway({ connect, callers: "open", basePath: "/api" })
  const knock = () => gateway.fetch(new Request(`http://localhost/api${KNOCK}?word=a`, { method: "POST" }))
  const span = trace.getTracer("server").startSpan("outer", { kind: SpanKind.SERVER })
  const within = trace.setSpan(ROOT_CONTEXT, span)
  const metadata: RPCMetadata = { type: RPCType.HTTP, span }
  await context.with(within, knock)
  await context.with(setRPCMetadata(within, metadata), knock)
  span.end()
  expect([served().length, await measured(meters), metadata.route]).toEqual([1, [], ROUTE])
  expect(named("home/Door/knock").map((call) => isBelow(call, served()[0]))).toEqual([true, true])

  await context.with(within, knock)
  expect(served()[1]).toMatchObject({
    parentSpanContext: undefined,
    attributes: { "url.path": `/api${KNOCK}` },
  })
})
