import { spawn } from "node:child_process"
import { once } from "node:events"
import { rmSync } from "node:fs"
import { createServer, type IncomingHttpHeaders } from "node:http"
import type { AddressInfo } from "node:net"
import { text } from "node:stream/consumers"
import { createGateway } from "@lockstep/gateway"
import { findFreePorts, startServer } from "@lockstep/nats"
import { expect, it, onTestFinished, vi } from "vitest"
import { attributesOf, readRequest } from "../../../test/telemetry/otlp.ts"
import { RELEASE_PATHS } from "../src/bundle/release.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

const ACTORS = `import { get } from "node:http"
import { Replicated, stateMachine, Workflow } from "lockstep"
@Replicated({ name: "Order", version: 1, group: "orders", messaging: true, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
export class Order {
  @Workflow() *pay(url: string, context) {
    yield* context.run("charge", async () => {
      await (await fetch(url)).text()
      await new Promise((resolve) => get(url, (response) => response.resume().on("end", resolve)))
    })
  }
}
export const actors = [Order]`

const TRACE = "ab".repeat(16)
const POLL = { timeout: 60_000 }

/** Starts a server that is both the collector and the service that the effect calls. */
async function startMock() {
  const requests: Array<IncomingHttpHeaders> = []
  const spans: Array<{ label: string; spanId: string; parentSpanId: string }> = []
  const server = createServer((request, response) => {
    if (request.url?.startsWith("/charge") === true) requests.push(request.headers)
    void text(request).then((body) => {
      const sent = { contentType: "application/json", bytes: Buffer.from(body) }
      for (const { resource, items } of request.url === "/v1/traces" ? readRequest("traces", sent) : [])
        for (const span of items)
          spans.push({ ...span, label: `${String(attributesOf(resource)["service.name"])}: ${span.name}` })
      return response.end("{}")
    })
  })
  await once(server.listen(0, "127.0.0.1"), "listening")
  onTestFinished(() => void server.close())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}` // a TCP server
  const headers = { traceparent: `00-${TRACE}-${"cd".repeat(8)}-01`, tracestate: "shop=blue" }
  const labelled = (label: string) => spans.filter((span) => span.label === label)
  return {
    url,
    labelled,
    env: {
      OTEL_EXPORTER_OTLP_ENDPOINT: url,
      OTEL_EXPORTER_OTLP_PROTOCOL: "HTTP/JSON",
      OTEL_BSP_SCHEDULE_DELAY: "20",
      OTEL_NODE_RESOURCE_DETECTORS: "none",
    },
    pay: (gateway: string) =>
      new Request(`${gateway}/actors/Order/a/pay`, {
        method: "POST",
        headers,
        body: `["${url}/charge?key=open-sesame"]`,
      }),
    expectTracedRequests: (service: string) =>
      vi.waitFor(() => {
        const [calls, [effect]] = [labelled(`${service}: GET`), labelled(`${service}: run charge`)]
        expect(calls.map((call) => call.parentSpanId)).toEqual([effect?.spanId, effect?.spanId])
        expect(requests).toMatchObject(
          calls.map(({ spanId }) => ({
            tracestate: headers.tracestate,
            traceparent: `00-${TRACE}-${spanId}-01`,
          })),
        )
      }, POLL),
  }
}

it("traces an effect's requests in a release, behind a gateway without an SDK", async () => {
  const mock = await startMock()
  using project = new Project({ "actors.ts": ACTORS, "KEY.secret": "open-sesame" })
  await writeManifest(project, { actors: "actors.ts", telemetry: mock.url })
  const built = await project.run("build")
  expect(built).toMatchObject({ code: 0 })
  rmSync(project.path("node_modules"), { recursive: true })
  await using server = await startServer()
  const replica = spawn(process.execPath, [RELEASE_PATHS.replicaProgram], {
    cwd: project.path(`.lockstep/releases/${built.stdout.trim()}`),
    stdio: ["ignore", "ignore", "inherit"],
    env: {
      ...mock.env,
      LOCKSTEP_SERVERS: server.url,
      LOCKSTEP_SECRETS: "KEY",
      LOCKSTEP_SECRETS_DIR: project.path("."),
      LOCKSTEP_REPLICA: "r0",
      LOCKSTEP_CREATE_REPLICAS: "r0",
      LOCKSTEP_MODULE: RELEASE_PATHS.actorsModule,
    },
  })
  onTestFinished(() => void replica.kill("SIGKILL"))
  await using gateway = createGateway({
    connect: { servers: server.url },
    callers: "open",
    onError: () => undefined,
  })
  await expect
    .poll(async () => (await gateway.fetch(new Request("http://localhost/actors/Order"))).status, POLL)
    .toBe(200)
  expect((await gateway.fetch(mock.pay("http://localhost"))).status).toBe(202)
  await mock.expectTracedRequests("lockstep-replica-orders")
  for (const span of mock.labelled("lockstep-replica-orders: GET"))
    expect(JSON.stringify(span)).toMatch(/^(?!.*open-sesame).*key=\[secret KEY\]/)
})

it("exports the gateway's and the replicas' spans under `lockstep dev`, as .env says", async () => {
  const mock = await startMock()
  const variables = Object.entries({ ...mock.env, OTEL_SERVICE_NAME: "shop-{group}" })
  using project = new Project({
    "actors.ts": ACTORS,
    ".env": variables.map((pair) => pair.join("=")).join("\n"),
  })
  const [port] = await findFreePorts(1)
  using dev = project.start(
    "dev",
    "actors.ts",
    "--port=0",
    "--page-port=0",
    "--trace-port=0",
    `--gateway-port=${port}`,
  )
  await expect.poll(() => dev.output.stdout + dev.output.stderr, POLL).toContain(`:${port}`)
  expect((await fetch(mock.pay(`http://127.0.0.1:${port}`))).status).toBe(202)
  await mock.expectTracedRequests("shop-orders")
  await expect.poll(() => mock.labelled("shop-gateway: POST /actors/Order/{key}/pay"), POLL).toHaveLength(1)
  dev.child.kill("SIGTERM")
  expect(await dev.ended).toMatchObject({ code: 0 })
})
