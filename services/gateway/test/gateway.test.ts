import { gzipSync } from "node:zlib"
import { type Development, develop } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { createGateway, createToken, type GatewayServer, hashToken, serveGateway } from "../src/index.ts"
import { Account } from "./actors.ts"
import { eventsOf, problemOf, resultOf, sendRaw } from "./http.ts"

let development: Development
let server: GatewayServer
const failures: Array<unknown> = []

beforeAll(async () => {
  development = await develop([Account], { partitions: 2, onEvent: () => undefined })
  server = await serveGateway({
    connect: { servers: development.servers },
    callers: "open",
    port: 0,
    limits: { bodyBytesMax: 2000 },
    onError: (_, request) => void failures.push(request),
  })
})

afterAll(async () => {
  await server.close()
  await development.close()
})

const get = (path: string, headers = {}) => fetch(`${server.url}/actors/bank/Account${path}`, { headers })
const post = (path: string, body?: string | Uint8Array, headers = {}) =>
  fetch(`${server.url}/actors/bank/Account${path}`, { method: "POST", body: body ?? null, headers })

describe("a call", () => {
  it("takes its arguments by name, in order, or from the query string", async () => {
    expect(await resultOf(post("/a/deposit", '{"cents":5}'))).toBe(5)
    expect(await resultOf(post("/a/deposit", "[2]"))).toBe(7)
    expect(await resultOf(post("/a/deposit?cents=1"))).toBe(8)
    expect((await post("/a/withdraw", "[1]")).status).toBe(204)
    expect(await resultOf(get("/a/balance"))).toBe(7)
    expect(await resultOf(post("/a/balance"))).toBe(7)
    expect(await resultOf(get("/a/greet?name=1+%2B=&times=2"))).toBe("1 +=1 +=")
  })

  it("carries the values that JSON lacks", async () => {
    const value = { $map: [[{ $bigint: "9007199254740993" }, { $set: [{ $bytes: "AQI=" }] }]] }
    expect(await resultOf(post("/a/echo", JSON.stringify({ value })))).toEqual(value)
  })

  it.each(["a/b", "ü 😀", "100%", "%2F", "a?b#c", "a\\b", "=..", "..."])(
    "reaches the key %s",
    async (key) => {
      expect(await resultOf(get(`/${encodeURIComponent(key)}/ownKey`))).toBe(key)
    },
  )

  it("reaches the keys that URL parsers remove, and a class whose name is encoded", async () => {
    expect(await resultOf(get("/=../ownKey"))).toBe("..")
    const raw = await sendRaw(
      server.port,
      "GET /actors/bank%2FAccount/%2E/ownKey HTTP/1.1",
      "Host: localhost",
      "",
      "",
    )
    expect(raw).toMatch(/^HTTP\/1.1 200.*"\."$/s)
  })

  it("executes once for an idempotency key, with or without quotes", async () => {
    expect(await resultOf(post("/once/deposit", "[5]", { "IDEMPOTENCY-KEY": "k 1" }))).toBe(5)
    expect(await resultOf(post("/once/deposit", "[5]", { "Idempotency-Key": '"k 1"' }))).toBe(5)
    const reused = await problemOf(post("/once/deposit", "[6]", { "Idempotency-Key": "k 1" }))
    expect(reused).toMatchObject({ status: 409, code: "IdempotencyKeyReused", tookEffect: "unknown" })
  })

  it.each([
    ["curl's default type", Buffer.from('["é"]'), { "content-type": "application/x-www-form-urlencoded" }],
    ["a byte order mark", Buffer.from('\uFEFF["é"]'), { "content-type": "Application/JSON; charset=UTF-8" }],
    ["UTF-16", Buffer.from('\uFEFF["é"]', "utf16le"), {}],
    ["Latin-1", Buffer.from('["é"]', "latin1"), { "content-type": 'application/json;charset="ISO-8859-1"' }],
    ["gzip", gzipSync('["é"]'), { "content-encoding": "gzip" }],
  ])("reads a body with %s", async (_, body, headers) => {
    expect(await resultOf(post("/a/echo", body, headers))).toBe("é")
  })
})

describe("a problem", () => {
  it("has the code and data of an actor's refusal", async () => {
    expect(await problemOf(post("/empty/withdraw", "[3]"))).toMatchObject({
      status: 409,
      type: "urn:lockstep:problem:ActorError",
      code: "InsufficientFunds",
      data: { missing: { $bigint: "3" } },
      tookEffect: "no",
    })
  })

  it("tells only the operator about an exception", async () => {
    const problem = await problemOf(post("/a/crash"))
    expect(problem).toMatchObject({ status: 500, code: "ActorFailed" })
    expect(JSON.stringify(problem)).not.toMatch(/secret|TypeError/)
    expect(failures).toEqual([{ status: 500, caller: undefined, target: "bank/Account/crash" }])
  })

  it.each<[string, () => Promise<Response>, number, RegExp]>([
    ["an invalid argument", () => post("/a/deposit", '{"cents":0}'), 400, /cents/],
    ["a misspelt argument", () => post("/a/deposit", '{"cent":1}'), 400, /cent/],
    ["a form", () => post("/a/deposit", "cents=1"), 400, /Send JSON of the form \{"cents"/],
    ["arguments in two places", () => post("/a/deposit?cents=1", "[1]"), 400, /not in both/],
    ["a repeated parameter", () => get("/a/greet?name=a&name=b"), 400, /repeated/],
    ["a stray percent sign", () => get("/100%/balance"), 400, /%25/],
    ["invalid UTF-8", () => post("/a/echo", Buffer.from('["é"]', "latin1")), 400, /UTF-8/],
    ["deep nesting", () => post("/a/echo", "[".repeat(40)), 400, /deeper than 32/],
    [
      "deep nesting in the query",
      () => get(`/a/echo?value=${"[".repeat(40)}${"]".repeat(40)}`),
      400,
      /deeper than 32/,
    ],
    [
      "an empty idempotency key",
      () => post("/a/deposit", "[1]", { "idempotency-key": '""' }),
      400,
      /1 to 255/,
    ],
    ["an unknown consistency", () => get("/a/balance", { "lockstep-reads": "fast" }), 400, /fast/],
    ["a caller that is not allowed", () => post("/a/audit"), 403, /allow list/],
    ["an unknown method", () => post("/a/deposits"), 404, /deposit\b/],
    ["a slash in a key", () => get("/a/b/balance"), 404, /%2F/],
    ["an unknown route", () => fetch(`${server.url}/nowhere`), 404, /openapi\.json/],
    ["a command by GET", () => get("/a/deposit?cents=1"), 405, /Use POST/],
    ["an invented session", () => get("/a/balance", { "lockstep-session": "abc" }), 409, /unchanged/],
    ["an invented page", () => get("?cursor=abc"), 409, /unchanged/],
    ["a large body", () => post("/a/echo", " ".repeat(2001)), 413, /2000 bytes/],
    [
      "a gzip bomb",
      () => post("/a/echo", gzipSync(" ".repeat(1e5)), { "content-encoding": "gzip" }),
      413,
      /2000/,
    ],
    ["XML", () => post("/a/echo", "<a/>", { "content-type": "text/xml" }), 415, /application\/json/],
    ["Brotli", () => post("/a/echo", "[1]", { "content-encoding": "br" }), 415, /gzip/],
    ["a long URL", () => get(`/a/greet?name=${"x".repeat(20_000)}`), 431, /POST/],
  ])("names the cause for %s", async (_, send, status, detail) => {
    expect(await problemOf(send())).toMatchObject({
      status,
      tookEffect: "no",
      detail: expect.stringMatching(detail),
    })
  })

  it.each([
    ["a declared length", ["Content-Length: 5000000", "", ""]],
    ["chunks", ["Transfer-Encoding: chunked", "", "1000", " ".repeat(0x1000), ""]],
  ])("refuses a large body with %s before it ends", async (_, rest) => {
    const head = ["POST /actors/bank/Account/a/echo HTTP/1.1", "Host: localhost"]
    expect(await sendRaw(server.port, ...head, ...rest)).toMatch(/^HTTP\/1.1 413/)
  })
})

it.each(["/healthz", "/readyz"])("answers %s over HTTP/1.0, without a Host", async (path) => {
  expect(await sendRaw(server.port, `GET ${path} HTTP/1.0`, "", "")).toMatch(/^HTTP\/1.1 200/)
})

it("lists every key once, in pages", async () => {
  const keys = ["page/1", "page/2", "page/3", "page/4", "page/5"]
  await Promise.all(keys.map((key) => resultOf(post(`/${encodeURIComponent(key)}/deposit`, "[1]"))))
  const listed: Array<string> = []
  for (let cursor: string | undefined = ""; cursor !== undefined;) {
    const query = new URLSearchParams({ prefix: "page/", limit: "2", cursor })
    const page = (await resultOf(get(`?${query.toString()}`))) as { keys: Array<string>; cursor?: string }
    expect(page.keys.length).toBeLessThanOrEqual(2)
    listed.push(...page.keys)
    cursor = page.cursor
  }
  expect(listed.toSorted()).toEqual(keys)
})

describe("an event stream", () => {
  const open = async (query: string, headers = {}) =>
    eventsOf(await fetch(`${server.url}/events/bank/Account?${query}`, { headers }))

  it("resumes after Last-Event-ID, also that of its start", async () => {
    const first = await open("key=e")
    const { value: started } = await first.next()
    await resultOf(post("/e/deposit", "[1]"))
    const { value: one } = await first.next()
    await first.return(undefined)
    await resultOf(post("/e/deposit", "[2]"))
    expect(JSON.parse(one?.["data"] ?? "")).toEqual({ key: "e", event: { cents: { $bigint: "1" } } })
    for (const [last, cents] of [
      [started, "1"],
      [one, "2"],
    ] as const) {
      const resumed = await open("key=e&after=oldest", { "last-event-id": last?.["id"] })
      await resumed.next()
      expect((await resumed.next()).value?.["data"]).toContain(`"$bigint":"${cents}"`)
      await resumed.return(undefined)
    }
  })

  it("carries the trace of the request, although this process has no OpenTelemetry SDK", async () => {
    const traceId = "4bf92f3577b34da6a3ce929d0e0e4736"
    const events = await open("key=traced")
    await events.next()
    await resultOf(post("/traced/deposit", "[1]", { traceparent: `00-${traceId}-00f067aa0ba902b7-01` }))
    expect((await events.next()).value?.["data"]).toContain(traceId)
    await events.return(undefined)
  })

  it("beats, counts against a limit until it is cancelled, and ends when the gateway closes", async () => {
    const limits = { streamsMax: 1, heartbeatMs: 5 }
    await using gateway = createGateway({
      connect: { servers: development.servers },
      callers: "open",
      limits,
    })
    const subscribe = (query = "") =>
      gateway.fetch(new Request(`http://localhost/events/bank/Account${query}`))
    expect(await problemOf(subscribe("?after=abc"))).toMatchObject({ status: 409, code: "UnknownCursor" })
    const first = await subscribe()
    expect(await problemOf(subscribe())).toMatchObject({ status: 429 })
    await first.body?.cancel()
    const second = eventsOf(await subscribe())
    await second.next()
    expect((await second.next()).value).toEqual({ "": "heartbeat" })
    await gateway.close()
    for await (const event of second) expect(event).toEqual({ "": "heartbeat" })
  })
})

describe("a run", () => {
  const web = { "lockstep-caller": "web" }
  const start = async (key: string, headers = {}) => {
    const response = await post(`/${key}/save`, '{"goal":5}', { ...web, ...headers })
    const started = (await response.json()) as { id: string; statusUrl: string; cancelUrl: string }
    expect([response.status, response.headers.get("location")]).toEqual([202, started.statusUrl])
    return started
  }
  const send = (method: string, path: string, headers = {}) =>
    fetch(server.url + path, { method, headers: { ...web, ...headers } })
  const prefer = { prefer: "respond-async, wait=30" }

  it("starts once for an idempotency key, and its status waits for the result", async () => {
    const { id, statusUrl } = await start("a%2Fsaver", { "idempotency-key": "k" })
    expect((await start("a%2Fsaver", { "idempotency-key": "k" })).id).toBe(id)
    const ended = resultOf(send("GET", statusUrl, prefer))
    expect(await resultOf(send("GET", statusUrl, { prefer: "wait=0.02" }))).toMatchObject({
      id,
      state: "running",
      waitsFor: [{ kind: "until" }],
    })
    await resultOf(post("/a%2Fsaver/deposit", "[7]"))
    expect(await ended).toMatchObject({ state: "completed", result: { $bigint: "5" } })
  })

  it("waits at its start, and has its URLs whether or not it ends in time", async () => {
    const save = (headers: object) =>
      post("/eager/save", "[1]", { ...web, "idempotency-key": "k", ...headers })
    const early = await save({ prefer: "wait=0.02" })
    const ended = resultOf(save(prefer))
    await resultOf(post("/eager/deposit", "[1]"))
    expect(early.status).toBe(202)
    expect(await ended).toMatchObject({ ...((await early.json()) as object), result: { $bigint: "1" } })
  })

  it.each([
    ["/shop/", "/shop"],
    ["/a, /b", "/a/b"],
    ["//other.example", "/other.example"],
    ["/../x", ""],
  ])("has URLs under a proxy's prefix %s", async (header, prefix) => {
    const headers = { "x-forwarded-prefix": header }
    const { id, statusUrl } = await start("proxied", headers)
    expect(statusUrl).toBe(`${prefix}/runs/${id}`)
    expect(await resultOf(send("GET", "/openapi.json", headers))).toMatchObject({
      servers: [{ url: prefix || "/" }],
    })
  })

  it("reports a failure and a cancellation in its status", async () => {
    const [poor, idle] = await Promise.all([start("poor"), start("idle")])
    await resultOf(post("/poor/deposit", "[1]"))
    expect(await resultOf(send("GET", poor.statusUrl, prefer))).toMatchObject({
      state: "failed",
      error: { code: "InsufficientFunds", data: { missing: { $bigint: "4" } } },
    })
    expect(await resultOf(send("POST", idle.cancelUrl))).toMatchObject({ state: "cancelled" })
    expect(await resultOf(send("POST", poor.cancelUrl))).toMatchObject({ state: "failed" })
  })

  it("is untouched by requests that are refused", async () => {
    const { statusUrl, cancelUrl } = await start("guarded")
    const other = { "lockstep-caller": "auditor" }
    const forgotten = statusUrl.replace(/run_\w{20}/, `run_${"0".repeat(20)}`)
    const foreign = `/runs/run_${"0".repeat(20)}_${Buffer.from("main Nothing a").toString("base64url")}`
    const refusals = [
      [403, "Forbidden", send("GET", statusUrl, other)],
      [403, "Forbidden", send("POST", cancelUrl, other)],
      [404, "UnknownRun", send("GET", forgotten, prefer)],
      [404, "UnknownRun", send("POST", `${forgotten}/cancel`)],
      [404, "UnknownRun", send("GET", foreign)],
      [404, "UnknownRun", send("GET", "/runs/17")],
      [404, "NotFound", send("GET", "/runs")],
      [404, "NotFound", send("POST", `${statusUrl}/stop`)],
      [405, "MethodNotAllowed", send("GET", cancelUrl)],
      [405, "MethodNotAllowed", send("DELETE", statusUrl)],
      [400, "InvalidRequest", send("GET", `${statusUrl}?wait=30`)],
    ] as const
    for (const [status, code, response] of refusals)
      expect(await problemOf(response)).toMatchObject({ status, code, tookEffect: "no" })
    expect(await resultOf(send("GET", statusUrl))).toMatchObject({ state: "running" })
  })

  it("has URLs under the base path, and a wait ends when its caller leaves or the gateway closes", async () => {
    await using gateway = createGateway({
      connect: { servers: development.servers },
      callers: "open",
      basePath: "/api",
      limits: { streamsMax: 1 },
    })
    const ask = (path: string, init: RequestInit) =>
      gateway.fetch(new Request(`http://localhost${path}`, { headers: { ...web, ...prefer }, ...init }))
    const started = await ask("/api/actors/bank/Account/patient/save", {
      method: "POST",
      body: "[1]",
      headers: web,
    })
    const location = started.headers.get("location") ?? ""
    expect(location).toMatch(/^\/api\/runs\/run_/)
    // One of two waits is over the limit. Its refusal shows that the other has begun.
    const waitTwice = async (init: RequestInit) => {
      const waits = [ask(location, init), ask(location, init)]
      expect((await Promise.race(waits)).status).toBe(429)
      return () => Promise.all(waits).then((all) => all.map(({ status }) => status).toSorted((a, b) => a - b))
    }
    const leaving = new AbortController()
    const left = await waitTwice({ signal: leaving.signal })
    leaving.abort()
    await left()
    const drained = await waitTwice({})
    await gateway.close()
    expect(await drained()).toEqual([200, 429])
  }, 20_000)
})

describe("an open gateway", () => {
  it("takes the caller's name from a header", async () => {
    expect(await resultOf(post("/a/audit", undefined, { "lockstep-caller": "auditor" }))).toBe("auditor")
  })

  it.each([
    ["DNS rebinding", "Host: evil.example"],
    ["a name that only begins like loopback", "Host: 127.0.0.1.evil.example"],
    ["a form or script", "Host: localhost:8080\r\nOrigin: https://evil.example"],
    ["another port", "Host: localhost:8080\r\nOrigin: http://localhost:3000"],
    ["a sandboxed frame", "Host: localhost:8080\r\nOrigin: null"],
    ["an image", "Host: localhost:8080\r\nSec-Fetch-Site: cross-site"],
  ])("refuses %s", async (_, headers) => {
    const response = await sendRaw(
      server.port,
      "POST /actors/bank/Account/o/deposit?cents=1 HTTP/1.1",
      headers,
      "",
      "",
    )
    expect(response).toMatch(/^HTTP\/1.1 403.*ForeignOrigin/s)
    expect(response).not.toMatch(/access-control/i)
  })
})

describe("a closed gateway", () => {
  const tokens = { web: createToken(), auditor: createToken() }
  const mount = (requestsPerSecond = 1000) => {
    const gateway = createGateway({
      connect: { servers: development.servers },
      callers: Object.entries(tokens).map(([name, token]) => ({ name, tokenHashes: [hashToken(token)] })),
      basePath: "api/",
      limits: { requestsPerSecond },
    })
    const send = (token: string, path: string, headers = {}) =>
      gateway.fetch(
        new Request(`https://shop.example/api${path}`, {
          method: path.startsWith("/actors") ? "POST" : "GET",
          headers: { authorization: `bearer ${token}`, ...headers },
        }),
      )
    return { ...gateway, send }
  }

  it("knows its callers only by their tokens, and keeps their idempotency keys apart", async () => {
    await using gateway = mount()
    const [audit, deposit] = ["/actors/bank/Account/c/audit", "/actors/bank/Account/c/deposit?cents=1"]
    for (const path of [audit, "/openapi.json", "/events/bank/Account"])
      expect(await problemOf(gateway.send(hashToken(tokens.web), path))).toMatchObject({ status: 401 })
    expect(await resultOf(gateway.send("", "/readyz"))).toEqual({ status: "ok" })
    expect(await resultOf(gateway.send(tokens.auditor, audit))).toBe("auditor")
    expect((await gateway.send(tokens.web, audit, { "lockstep-caller": "auditor" })).status).toBe(403)
    expect(await resultOf(gateway.send(tokens.web, deposit, { "idempotency-key": "k" }))).toBe(1)
    expect((await gateway.send(tokens.auditor, deposit, { "idempotency-key": "k" })).status).toBe(409)
    const document = await resultOf(gateway.send(tokens.web, "/openapi.json"))
    expect(document).toMatchObject({ servers: [{ url: "/api" }], security: [{ token: [] }] })
  })

  it("limits the rate of each caller", async () => {
    await using gateway = mount(1)
    const responses = await Promise.all(
      [tokens.web, tokens.web, tokens.auditor].map((token) => gateway.send(token, "/openapi.json")),
    )
    expect(responses.map(({ status }) => status)).toEqual([200, 429, 200])
    expect(responses[1]?.headers.get("retry-after")).toBe("1")
  })

  it("refuses options that would expose it", async () => {
    const options = { connect: { servers: development.servers }, host: "0.0.0.0", port: 0 }
    const callers = [{ name: "web", tokenHashes: [hashToken(tokens.web)] }]
    await expect(serveGateway({ ...options, callers })).rejects.toThrow("without TLS")
    await expect(serveGateway({ ...options, callers: "open", behindProxy: true })).rejects.toThrow(
      "only on loopback",
    )
    expect(() => createGateway({ ...options, callers: [] })).toThrow("at least one caller")
    expect(() =>
      createGateway({ ...options, callers: [{ name: "web", tokenHashes: [tokens.web] }] }),
    ).toThrow(/hashToken\(\)\.$/)
  })
})
