import { once } from "node:events"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { createServer } from "node:http"
import { createServer as createHttp2Server } from "node:http2"
import type { AddressInfo, Server } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { buffer, text } from "node:stream/consumers"
import { createGateway } from "@lockstep/gateway"
import { findFreePorts } from "@lockstep/nats"
import { startTelemetry } from "@lockstep/replica-service/telemetry"
import { context, diag, DiagLogLevel, logs, metrics, propagation, trace } from "@opentelemetry/api"
import { Replicated, stateMachine, type Steps, Workflow, type WorkflowContext } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it, onTestFinished, vi } from "vitest"
import { Receiver } from "../../../test/telemetry/receiver.ts"

@Replicated({
  name: "Order",
  version: 1,
  messaging: true,
  onError: "rollback",
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
})
class Order {
  @Workflow()
  *pay(steps: WorkflowContext): Steps<void> {
    yield* steps.run("charge", () => undefined)
  }
}

const SPANS = ["POST /actors/Order/{key}/pay", "vote Order/pay", "apply Order/pay", "run charge"]
const METRICS = ["http.server.request.duration", "rpc.client.call.duration"]

/** Runs a workflow through the gateway, with the SDK that `env` describes. The SDK must have no complaint. */
async function exportRun(env: NodeJS.ProcessEnv, beforeEnd?: () => Promise<void>): Promise<void> {
  const [complain, ignore] = [vi.fn<() => void>(), () => undefined]
  const telemetry = await startTelemetry(
    { OTEL_LOGS_EXPORTER: "none", ...env },
    { servers: [], group: "main", replica: "r0" },
  )
  diag.disable()
  diag.setLogger(
    { error: complain, warn: complain, info: ignore, debug: ignore, verbose: ignore },
    DiagLogLevel.WARN,
  )
  try {
    await using group = await develop([Order], { onEvent: ignore })
    await using gateway = createGateway({ connect: { servers: group.servers }, callers: "open" })
    const started = await gateway.fetch(
      new Request("http://localhost/actors/Order/a/pay", { method: "POST" }),
    )
    await gateway.fetch(
      new Request(`http://localhost${started.headers.get("location")}`, { headers: { prefer: "wait=30" } }),
    )
    await beforeEnd?.()
  } finally {
    await telemetry?.shutdown()
    for (const api of [trace, metrics, logs, context, propagation, diag]) api.disable()
  }
  expect(complain.mock.calls).toEqual([])
}

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening")
  onTestFinished(() => void server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}` // a TCP server
}

/** Passes gRPC messages on to the receiver. Each has a prefix of five bytes. */
function grpcServerFor({ url }: Receiver): Server {
  return createHttp2Server((request, response) => {
    const signal = request.url.includes("Trace") ? "traces" : "metrics"
    void buffer(request).then(async (framed) => {
      const headers = { "content-type": "application/x-protobuf" }
      await fetch(`${url}/v1/${signal}`, { method: "POST", headers, body: framed.subarray(5) })
      response.addTrailers({ "grpc-status": "0" })
      return response.writeHead(200, { "content-type": "application/grpc" }).end(Buffer.alloc(5))
    })
  })
}

it.each(["grpc", "http/protobuf", "http/json"])("exports OTLP as %s", async (protocol) => {
  await using receiver = await Receiver.start()
  const url = protocol === "grpc" ? await listen(grpcServerFor(receiver)) : receiver.url
  await exportRun({ OTEL_EXPORTER_OTLP_ENDPOINT: url, OTEL_EXPORTER_OTLP_PROTOCOL: protocol })
  expect(receiver.refused).toEqual([])
  expect(receiver.spans.map(({ span }) => span.name)).toEqual(expect.arrayContaining(SPANS))
  expect([...(receiver.metrics.get("r0") ?? [])]).toEqual(expect.arrayContaining(METRICS))
})

it("exports to Zipkin in whole microseconds, to Prometheus, and to the console", async () => {
  const spans: Array<{ name: string; timestamp: number }> = []
  const zipkin = createServer((request, response) => {
    void text(request).then((body) => response.end(void spans.push(...JSON.parse(body))))
  })
  const [port] = await findFreePorts(1)
  using dir = vi.spyOn(console, "dir").mockReturnValue()
  const env = {
    OTEL_TRACES_EXPORTER: "zipkin,console",
    OTEL_METRICS_EXPORTER: "prometheus,console",
    OTEL_EXPORTER_ZIPKIN_ENDPOINT: await listen(zipkin),
    OTEL_EXPORTER_PROMETHEUS_HOST: "127.0.0.1",
    OTEL_EXPORTER_PROMETHEUS_PORT: String(port),
  }
  await exportRun(env, async () => {
    const page = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text()
    for (const name of METRICS) expect(page).toContain(name.replaceAll(".", "_"))
    const types = page.match(/^# TYPE \S+/gm) ?? []
    expect(types).toEqual([...new Set(types)])
  })
  expect(spans.map(({ name }) => name)).toEqual(expect.arrayContaining(SPANS))
  expect(spans.filter(({ timestamp }) => !Number.isInteger(timestamp))).toEqual([])
  const printed = dir.mock.calls.map(([item]) => item.name ?? item.descriptor.name)
  expect(printed).toEqual(expect.arrayContaining([...SPANS, ...METRICS]))
})

it("follows OTEL_CONFIG_FILE", async () => {
  await using receiver = await Receiver.start()
  const folder = mkdtempSync(join(tmpdir(), "lockstep-otel-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const processors = [{ batch: { exporter: { otlp_http: { endpoint: `${receiver.url}/v1/traces` } } } }]
  writeFileSync(
    join(folder, "otel.yaml"),
    JSON.stringify({ file_format: "1.0", tracer_provider: { processors } }),
  )
  await exportRun({ OTEL_CONFIG_FILE: join(folder, "otel.yaml") })
  expect(receiver.spans.map(({ span }) => span.name)).toEqual(expect.arrayContaining(SPANS))
})
