import { spawn } from "node:child_process"
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer, type ServerResponse } from "node:http"
import { request } from "node:https"
import { connect } from "node:net"
import { text } from "node:stream/consumers"
import { findFreePorts } from "@lockstep/nats"
import { afterAll, describe, expect, it, vi } from "vitest"
import { parse } from "yaml"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { readinessCommandOf } from "../src/render/gateway.ts"
import { Deployed } from "./deployed.ts"

const [port = 0, providerPort = 0] = await findFreePorts(2)
const PROVIDER = `http://127.0.0.1:${providerPort}`
const POLL = { timeout: 60_000, interval: 100 }
const REPLICAS = ["replica-r0", "replica-r1", "replica-r2"]

const bank =
  new Deployed(`import { Command, HttpRequest, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
class Account {
  cents = 0
  charge(cents) { return (this.cents += cents) }
  refund(cents) { return (this.cents -= cents) }
  onHook(request, context) { return [request.text(), context.callerName] }
  charged() { return this.cents }
}
class Card {
  async charge() { return (await fetch("${PROVIDER}/charge")).text() }
}
const mark = (decorator, { prototype }, name) => decorator(prototype, name, Object.getOwnPropertyDescriptor(prototype, name))
for (const name of ["charge", "refund"]) Reflect.defineMetadata("design:paramtypes", [Number], Account.prototype, name)
mark(Command(), Account, "charge")
mark(Command({ allow: ["office"] }), Account, "refund")
mark(Command({ args: [HttpRequest.schema({ body: "json" })] }), Account, "onHook")
mark(Query(), Account, "charged")
mark(Command(), Card, "charge")
Replicated({ name: "Account", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Account)
// A busy machine must not cost the primary its lease while it waits for the provider.
const timing = { leaseMs: 10_000 }
Replicated({ name: "Card", version: 1, group: "cards", mode: primaryBackup({ replication: "synchronous", timing }) })(Card)
export const actors = [Account, Card]
`)
const { project, supervisor } = bank
const read = (path: string): string => readFileSync(project.path(path), "utf8").trim()
const tokenOf = (caller: string): string => read(`keys/caller-${caller}.token`)

/** The charges that have reached the payment provider. The test answers them. The server also collects spans. */
const charges: Array<ServerResponse> = []
/** The end of a connection that never begins its TLS handshake. */
let silentClosed: Promise<unknown>
let spans = ""
const provider = createServer((incoming, response) => {
  if (incoming.url === "/charge") return void charges.push(response)
  incoming
    .on(
      "data",
      (bytes) => (spans += incoming.url === "/v1/traces" && incoming.headers["api-key"] === "k" ? bytes : ""),
    )
    .on("end", () => response.end())
})

/** Sends a request over TLS: a POST if it has `args`. */
async function send(path: string, options: { token?: string; key?: string; args?: Array<unknown> } = {}) {
  const { token, key, args } = options
  const headers = {
    "content-type": "application/json",
    ...(token !== undefined && { authorization: `Bearer ${token}` }),
    ...(key !== undefined && { "idempotency-key": key }),
  }
  const settings = { method: args ? "POST" : "GET", headers, ca: read("keys/gateway-ca.pem"), agent: false }
  const [response] = await once(
    request(`https://localhost:${port}${path}`, settings).end(JSON.stringify(args)),
    "response",
  )
  return { status: response.statusCode, body: JSON.parse((await text(response)) || "null") }
}

const asWeb = (path: string, args?: Array<unknown>, key?: string) =>
  send(`/actors/${path}`, { token: tokenOf("web"), ...(args && { args }), ...(key && { key }) })
const ready = () => expect.poll(() => send("/readyz"), POLL).toMatchObject({ status: 200 })

async function replaceKilledGateway(unanswered: Promise<unknown>): Promise<void> {
  const broken = unanswered.catch((error: unknown) => error)
  await supervisor.stop("gateway", "SIGKILL")
  expect(await broken).toMatchObject({ code: "ECONNRESET" })
  supervisor.start("gateway")
}

afterAll(async () => {
  vi.unstubAllEnvs()
  await bank[Symbol.asyncDispose]()
  provider.close().closeAllConnections()
})

describe("a rendered gateway of a signed project with two groups, step by step", () => {
  it("starts before the groups exist, and is ready once they do", async () => {
    await once(provider.listen(providerPort, "127.0.0.1"), "listening")
    const gateway = {
      hosts: ["localhost"],
      port,
      tls: true,
      callers: ["web", "office"],
      limits: { bodyBytes: "1KiB" },
      basePath: "/api",
      origins: ["https://shop.example"],
      webhooks: { "Account.onHook": "office", "Account.refund": "office" },
    }
    await bank.render({ callers: ["web", "office", "batch"], groups: { cards: { partitions: 2 } }, gateway })
    supervisor.start()
    await expect.poll(() => send("/healthz"), POLL).toMatchObject({ status: 200 })
    silentClosed = once(connect(port, "127.0.0.1").resume(), "close")
    const probe = async () =>
      (await once(spawn(process.execPath, readinessCommandOf("https", port).slice(1)), "exit"))[0]
    expect(await probe()).toBe(1)
    await bank.succeed("apply")
    await ready()
    expect(await probe()).toBe(0)
  }, 180_000)

  it("refuses a missing or wrong token, a token's hash, and a large body", async () => {
    const path = "/actors/Account/ada/charge"
    expect(await send(path, { args: [1] })).toMatchObject({ status: 401 })
    for (const token of [`${tokenOf("web")}x`, read("keys/caller-web.hashes")])
      expect(await send(path, { token, args: [1] })).toMatchObject({ status: 401 })
    expect(await asWeb("Account/ada/charge", ["x".repeat(2000)])).toMatchObject({ status: 413 })
    expect(await asWeb("Account/ada/charged")).toEqual({ status: 200, body: 0 })
  })

  it("applies `allow` to the token's caller", async () => {
    expect(await asWeb("Account/bob/refund", [5])).toMatchObject({ status: 403, body: { tookEffect: "no" } })
    const token = tokenOf("office")
    expect(await send("/actors/Account/bob/refund", { token, args: [5] })).toEqual({ status: 200, body: -5 })
  })

  it("gives no caller the result of another caller's idempotency key", async () => {
    expect(await asWeb("Account/cy/charge", [7], "order-1")).toEqual({ status: 200, body: 7 })
    const other = await send("/actors/Account/cy/charge", {
      token: tokenOf("office"),
      key: "order-1",
      args: [7],
    })
    expect(other).toMatchObject({
      status: 409,
      body: { code: "IdempotencyKeyReused", tookEffect: "unknown" },
    })
    expect(await asWeb("Account/cy/charge", [7], "order-1")).toEqual({ status: 200, body: 7 })
  })

  it("needs no token for a webhook, unless its method cannot check the sender", async () => {
    expect(await send("/api/actors/Account/h/onHook", { args: [1] })).toEqual({
      status: 200,
      body: ["[1]", "office"],
    })
    expect(await send("/api/actors/Account/h/refund", { args: [1] })).toMatchObject({ status: 500 })
    expect(await asWeb("Account/h/charged")).toEqual({ status: 200, body: 0 })
    await expect.poll(() => supervisor.output["gateway"], POLL).toContain("cannot check a signature")
  })

  it("drops a connection without a handshake", async () => {
    expect(await silentClosed).toEqual([false])
  }, 30_000)

  it("charges once if it is killed while the primary executes the command", async () => {
    const unanswered = asWeb("Card/visa/charge", [], "order-2")
    await expect.poll(() => charges.length, POLL).toBe(1)
    await replaceKilledGateway(unanswered)
    charges[0]?.end("first receipt")
    await ready()
    expect(await asWeb("Card/visa/charge", [], "order-2")).toEqual({ status: 200, body: "first receipt" })
    expect(charges).toHaveLength(1)
  })

  it("charges once if it is killed after the log has the command, and before any replica votes", async () => {
    expect(await asWeb("Account/di/charge", [1])).toEqual({ status: 200, body: 1 })
    for (const name of REPLICAS) supervisor.process(name).kill("SIGSTOP")
    const lastSeq = async () => (await bank.survey()).logs[0]?.lastSeq
    const before = await lastSeq()
    const unanswered = asWeb("Account/di/charge", [100], "order-3")
    await expect.poll(lastSeq, POLL).toBeGreaterThan(before ?? Number.NaN)
    await replaceKilledGateway(unanswered)
    for (const name of REPLICAS) supervisor.process(name).kill("SIGCONT")
    await ready()
    expect(await asWeb("Account/di/charge", [10])).toEqual({ status: 200, body: 111 })
    expect(await asWeb("Account/di/charge", [100], "order-3")).toEqual({ status: 200, body: 101 })
    expect(await asWeb("Account/di/charged")).toEqual({ status: 200, body: 111 })
  })

  it("answers a call in progress after SIGTERM, and has logged only JSON without a token", async () => {
    connect(port, "127.0.0.1").resume() // never begins its handshake
    const answered = asWeb("Card/visa/charge", [])
    await expect.poll(() => charges.length, POLL).toBe(2)
    const stopped = supervisor.stop("gateway")
    await expect.poll(() => supervisor.output["gateway"], POLL).toContain('"draining"')
    charges[1]?.end("second receipt")
    expect([await answered, await stopped]).toEqual([{ status: 200, body: "second receipt" }, 0])
    const output = supervisor.output["gateway"] ?? ""
    expect(
      output
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line).event),
    ).toEqual(expect.arrayContaining(["started", "drained"]))
    expect(output).not.toContain(tokenOf("web"))
  })
})

it("lockstep gateway runs from the manifest without the classes, revokes a retired token, and exports spans", async () => {
  project.write("actors.js", "throw new Error('loaded')")
  const retired = tokenOf("web")
  const old = tokenOf("office")
  await bank.succeed("keys", "--rotate-token", "web", "--retire-token", "web")
  await generateMissingKeys(readManifest(project.path("lockstep.yaml")), { rotateToken: "office" })
  vi.stubEnv("OTEL_EXPORTER_OTLP_ENDPOINT", PROVIDER)
  const manifest = {
    ...parse(read("lockstep.yaml")),
    secrets: ["OTEL_EXPORTER_OTLP_HEADERS"],
    env: { OTEL_PROPAGATORS: "b4" },
  }
  manifest.gateway.webhooks = { "Account.onHok": "office" }
  project.write("lockstep.yaml", JSON.stringify(manifest))
  project.write("keys/OTEL_EXPORTER_OTLP_HEADERS.secret", "api-key=k")
  using gateway = project.start("gateway")
  await ready()
  const tokens = [retired, tokenOf("web"), old, tokenOf("office")]
  const answers = await Promise.all(tokens.map((token) => send("/actors/Account/cy/charged", { token })))
  expect(answers.map(({ status }) => status)).toEqual([401, 200, 200, 200])
  expect(await project.run("gateway")).toMatchObject({
    code: 3,
    stderr: expect.stringContaining("EADDRINUSE"),
  })
  gateway.child.kill("SIGTERM")
  expect(await gateway.ended).toMatchObject({ code: 0, stdout: expect.stringMatching(/"drained"\}\n$/) })
  for (const typo of ["b4", "Account.onHok"]) expect(gateway.output.stderr).toContain(typo)
  expect(["lockstep-gateway", "Account/charged"].filter((name) => !spans.includes(name))).toEqual([])
})
