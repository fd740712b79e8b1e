import type { ReplicationMode } from "@lockstep/replication"
import {
  context,
  createTraceState,
  logs,
  metrics,
  propagation,
  ROOT_CONTEXT,
  SpanStatusCode,
  trace,
  TraceFlags,
} from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import { InMemoryLogRecordExporter, LoggerProvider, SimpleLogRecordProcessor } from "@opentelemetry/sdk-logs"
import {
  AggregationTemporality,
  InMemoryMetricExporter,
  MeterProvider,
  PeriodicExportingMetricReader,
} from "@opentelemetry/sdk-metrics"
import {
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
  type SpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace"
import { type Client, connect, primaryBackup, stateMachine } from "lockstep"
import { develop } from "lockstep/develop"
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { ProcessGroup } from "../groups/processes.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { expectEqual } from "./load.ts"

const exporter = new InMemorySpanExporter()
const records = new InMemoryLogRecordExporter()
const measured = new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE)
const reader = new PeriodicExportingMetricReader({ exporter: measured, exportIntervalMillis: 600_000 })
const meters = new MeterProvider({ readers: [reader] })
const logger = new LoggerProvider({ processors: [new SimpleLogRecordProcessor({ exporter: records })] })
/** The span processor throws for every span with this name. */
let fragile = ""
const failing: SpanProcessor = {
  onStart: ({ name }) => {
    if (name === fragile) throw new Error("a span processor is broken")
  },
  onEnd: () => undefined,
  forceFlush: () => Promise.resolve(),
  shutdown: () => Promise.resolve(),
}
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter }), failing] })
const manage = () => context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })
const once = primaryBackup({ replication: "synchronous" })
/** Imported late, because the module gets its tracer, logger and counter on import. */
let auditedIn: (typeof import("./audited.ts"))["auditedIn"]

beforeAll(async () => {
  trace.setGlobalTracerProvider(provider)
  logs.setGlobalLoggerProvider(logger)
  metrics.setGlobalMeterProvider(meters)
  ;({ auditedIn } = await import("./audited.ts"))
})
beforeEach(() => {
  exporter.reset()
  records.reset()
  fragile = ""
  manage()
})
afterEach(() => context.disable())
afterAll(async () => {
  trace.disable()
  logs.disable()
  metrics.disable()
  await Promise.all([provider.shutdown(), logger.shutdown(), meters.shutdown()])
})

const spans = (): ReadonlyArray<ReadableSpan> => exporter.getFinishedSpans()
const named = (name: string) => spans().filter((span) => span.name === name)
/** Counts the spans called `name` whose parent is called `above`. */
const below = (name: string, above: string): number => {
  const ids = new Set(named(above).map((span) => span.spanContext().spanId))
  return named(name).filter(({ parentSpanContext }) => ids.has(parentSpanContext?.spanId ?? "")).length
}
const recorded = async (): Promise<number> => {
  await reader.forceFlush()
  const [metric] = (measured.getMetrics().at(-1)?.scopeMetrics ?? []).flatMap((scope) =>
    scope.metrics.filter(({ descriptor }) => descriptor.name === "audited.records"),
  )
  return Number(metric?.dataPoints[0]?.value ?? 0)
}
const ROOT = { traceId: "0af7651916cd43dd8448eb211c80319c", spanId: "b7ad6b7169203331" }
const inTrace = <Result>(traceFlags: TraceFlags, run: () => Result): Result => {
  const traceState = createTraceState("vendor=opaque")
  const active = trace.setSpanContext(ROOT_CONTEXT, { ...ROOT, traceFlags, traceState })
  const baggage = propagation.createBaggage({ tenant: { value: "acme" }, secret: { value: "no" } })
  return context.with(propagation.setBaggage(active, baggage), run)
}

/** Starts a development group, which runs every command twice. */
async function setUp(mode: ReplicationMode) {
  const stack = new AsyncDisposableStack()
  const actor = auditedIn(mode)
  const group = stack.use(await develop([actor]))
  const client: Client = stack.use(await connect({ servers: group.servers, baggage: ["tenant"] }))
  const audited = client.actor(actor, "a")
  exporter.reset() // defining a class constructs an instance, which makes a span
  return { audited, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe("an instrumented state machine command", () => {
  it("exports its spans once per replica, under the apply span, with the caller's baggage and tracestate", async () => {
    await using run = await setUp(voted)
    const before = await recorded()
    expect(await inTrace(TraceFlags.SAMPLED, () => run.audited.record("one"))).toBe(0)
    await expect.poll(() => named("audit").length, { timeout: 60_000 }).toBe(3)
    expect(below("audit", "apply test/Audited/record")).toBe(3)
    expect([below("inner", "audit"), below("detached", "audit")]).toEqual([3, 3])
    expect([named("inner").length, named("detached").length, named("construct").length]).toEqual([3, 3, 0])
    for (const span of named("audit")) {
      expect(span.attributes).toEqual({ id: "one", tenant: "acme" })
      expect(span.events.map(({ name }) => name)).toEqual(["checked", "exception", "active"])
      expect(span.status.code).toBe(SpanStatusCode.OK)
      expect(span.spanContext().traceId).toBe(ROOT.traceId)
      expect(span.spanContext().traceState?.serialize()).toBe("vendor=opaque")
    }
    const told = records.getFinishedLogRecords().filter(({ eventName }) => eventName === "recorded")
    expect(told).toHaveLength(3)
    expect(new Set(told.map(({ spanContext }) => spanContext?.spanId))).toEqual(
      new Set(named("audit").map((span) => span.spanContext().spanId)),
    )
    expect((await recorded()) - before).toBe(3)
    await inTrace(TraceFlags.SAMPLED, () => run.audited.all())
    await expect.poll(() => below("read", "apply test/Audited/all"), { timeout: 60_000 }).toBe(3)
  })

  it("exports no spans if the call is not sampled, but still records metrics and logs", async () => {
    await using run = await setUp(voted)
    const before = await recorded()
    await inTrace(TraceFlags.NONE, () => run.audited.record("one"))
    await expect.poll(recorded, { timeout: 60_000 }).toBe(before + 3)
    expect(spans()).toEqual([])
    expect(records.getFinishedLogRecords()).toHaveLength(3)
  })

  it("does not modify the span in which its replica was started", async () => {
    const startup = provider.getTracer("test").startSpan("startup")
    await using run = await context.with(trace.setSpan(ROOT_CONTEXT, startup), () => setUp(voted))
    expect(await inTrace(TraceFlags.NONE, () => run.audited.record("one"))).toBe(0)
    await expect.poll(() => records.getFinishedLogRecords().length, { timeout: 60_000 }).toBe(3)
    startup.end()
    const [ended, ...others] = spans()
    expect(others).toEqual([])
    expect(ended).toMatchObject({ name: "startup", events: [], status: { code: SpanStatusCode.UNSET } })
    const contexts = records.getFinishedLogRecords().map(({ spanContext }) => spanContext)
    expect(contexts).toEqual([undefined, undefined, undefined])
  })

  it("gets the right parent spans without a context manager", async () => {
    context.disable()
    await using run = await setUp(voted)
    expect(await run.audited.record("one")).toBe(0)
    await expect.poll(() => named("audit").length, { timeout: 60_000 }).toBe(3)
    expect(below("audit", "apply test/Audited/record")).toBe(3)
    expect([below("inner", "audit"), below("detached", "audit")]).toEqual([3, 3])
  })

  it("stays under the determinism guard inside its own spans", async () => {
    await using run = await setUp(voted)
    await expect(run.audited.clock()).rejects.toMatchObject({ _tag: "ActorError", code: "Nondeterminism" })
  })

  it("fails as nondeterministic if its result depends on a span id, before any replica dissents", async () => {
    await using run = await setUp(voted)
    await expect(run.audited.decide("x")).rejects.toMatchObject({
      _tag: "ActorError",
      code: "Nondeterminism",
    })
  })

  it("succeeds even if a span processor throws", async () => {
    await using run = await setUp(voted)
    fragile = "audit"
    expect(await run.audited.record("one")).toBe(0)
    expect(await run.audited.all()).toEqual(["one"])
  })

  it("exports no spans when a replica replays the log", async () => {
    const actor = auditedIn(voted)
    await using group = await HostGroup.start([actor], { disks: false })
    await using client = await group.connect()
    const audited = client.actor(actor, "a")
    for (let i = 0; i < 3; i++) await audited.record(`${i}`)
    await expect.poll(() => named("audit").length, { timeout: 60_000 }).toBe(9)
    await group.stop("r1")
    await group.startAll(["r1"])
    expect(named("replay")).toHaveLength(1)
    expect(named("audit")).toHaveLength(9)
  })
})

describe("an instrumented primary-backup command", () => {
  it("exports its spans under the primary's apply span, with the caller's baggage and tracestate", async () => {
    await using run = await setUp(once)
    await inTrace(TraceFlags.SAMPLED, () => run.audited.record("one"))
    expect(below("audit", "apply test/Audited/record")).toBe(1)
    expect(named("audit")[0]?.attributes["tenant"]).toBe("acme")
    expect(named("audit")[0]?.spanContext().traceState?.serialize()).toBe("vendor=opaque")
    expect(named("construct")).toEqual([])
  })

  it("exports no spans if the call is not sampled", async () => {
    await using run = await setUp(once)
    await inTrace(TraceFlags.NONE, () => run.audited.record("one"))
    await inTrace(TraceFlags.NONE, () => run.audited.all())
    expect(spans()).toEqual([])
  })
})

describe("replica processes", () => {
  it("export their actors' spans in the caller's trace, and agree with a replica that exports nothing", async () => {
    await using receiver = await Receiver.start()
    const telemetry = {
      OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
      OTEL_EXPORTER_OTLP_PROTOCOL: "http/json",
      OTEL_BSP_SCHEDULE_DELAY: "50",
      OTEL_METRICS_EXPORTER: "none",
      OTEL_LOGS_EXPORTER: "none",
    }
    await using group = await ProcessGroup.start({
      module: new URL("audited.ts", import.meta.url),
      each: (replica) => ({ env: replica === "r2" ? {} : telemetry }),
    })
    await using client = await group.connect({ baggage: ["tenant"] })
    const audited = client.actor(auditedIn(voted), "a")
    exporter.reset()
    expect(await inTrace(TraceFlags.SAMPLED, () => audited.record("one"))).toBe(0)
    expect(await inTrace(TraceFlags.NONE, () => audited.record("two"))).toBe(1)
    await inTrace(TraceFlags.SAMPLED, () => audited.record("three"))
    const received = (name: string) => receiver.spans.filter(({ span }) => span.name === name)
    await expect.poll(() => received("audit").length, { timeout: 60_000 }).toBe(4)
    const applied = new Map(
      received("apply test/Audited/record").map(({ instance, span }) => [span.spanId, instance]),
    )
    for (const { instance, span } of received("audit")) {
      expect(applied.get(span.parentSpanId)).toBe(instance)
      expect(span.traceId).toBe(ROOT.traceId)
      expect(span.traceState).toBe("vendor=opaque")
      const tenant = span.attributes.find(({ key }) => key === "tenant")
      expect(tenant?.value["stringValue"]).toBe("acme")
    }
    expect(receiver.spans.filter(({ span }) => span.parentSpanId === "")).toEqual([])
    await expectEqual(group.replicas)
    expect(client.counts.dissents.size).toBe(0)
  })
})
