import type { ReplicationMode } from "@lockstep/replication"
import { context, SeverityNumber, trace, TraceFlags } from "@opentelemetry/api"
import { type ReadableSpan } from "@opentelemetry/sdk-trace"
import { ActorError, stateMachine } from "lockstep"
import { describe, expect, it } from "vitest"
import { walletIn } from "../conformance/wallet.ts"
import { HostGroup } from "../groups/hosts.ts"
import { ProcessGroup } from "../groups/processes.ts"
import { inMemory, isBelow } from "../telemetry/in-memory.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { Ledger } from "./ledger.ts"
import { ledgers } from "./load.ts"

const { named, records, spans } = inMemory()

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })

async function setUp(mode: ReplicationMode, disks = true) {
  const stack = new AsyncDisposableStack()
  const actor = walletIn(mode)
  const group = stack.use(await HostGroup.start([actor], { disks }))
  const client = stack.use(await group.connect())
  return { group, wallet: client.actor(actor, "w"), [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe("a traced state machine call", () => {
  it("is a child of the active span, and an ActorError does not set its error status", async () => {
    await using run = await setUp(voted)
    const root = trace.getTracer("test").startSpan("a request")
    const failed = context.with(trace.setSpan(context.active(), root), () => run.wallet.withdraw(1n))
    await expect(failed).rejects.toThrow(ActorError)
    root.end()
    const [call] = named("conformance/Wallet/withdraw")
    expect(call !== undefined && isBelow(call, root as unknown as ReadableSpan)).toBe(true) // the SDK's spans are readable
    expect(call?.attributes["error.type"]).toBe("Overdrawn")
    expect(call?.status.code).toBe(0)
  })

  it("produces no spans on any replica if its root is not sampled", async () => {
    await using run = await setUp(voted)
    const unsampled = {
      traceId: "0af7651916cd43dd8448eb211c80319c",
      spanId: "b7ad6b7169203331",
      traceFlags: TraceFlags.NONE,
    }
    await context.with(trace.setSpanContext(context.active(), unsampled), () => run.wallet.deposit(1n))
    await run.group.stopAll()
    expect(spans()).toEqual([])
  })

  it("is not traced again when a replica replays the log", async () => {
    await using run = await setUp(voted, false)
    for (let i = 0; i < 5; i++) await run.wallet.deposit(1n)
    await expect.poll(() => named("process cmd.main.0"), { timeout: 60_000 }).toHaveLength(15)
    await run.group.stop("r1")
    await run.group.start("r1")
    await expect.poll(() => run.group.hosts.every(({ caughtUp }) => caughtUp), { timeout: 60_000 }).toBe(true)
    expect(named("process cmd.main.0")).toHaveLength(15)
    const [replay, ...others] = named("replay")
    expect(others).toEqual([])
    expect(replay?.parentSpanContext).toBeUndefined()
    expect(replay?.attributes).toMatchObject({
      "lockstep.replica": "r1",
      "lockstep.replay.from": 0,
      "lockstep.replay.to": named("process cmd.main.0").at(-1)?.attributes["lockstep.log.seq"],
      "lockstep.replay.commands": 5,
    })
  })
})

describe("a replica that returns wrong results", () => {
  it("is logged in the trace of each call in which it was outvoted, and the call's span is not an error", async () => {
    await using group = await ProcessGroup.start(ledgers({ r1: "value" }))
    await using client = await group.connect()
    const ledger = client.actor(Ledger, "key")
    for (let i = 0; i < 105; i++) await ledger.record(`${i}`)
    const dissents = () =>
      records.getFinishedLogRecords().filter(({ eventName }) => eventName === "lockstep.vote.dissent")
    await expect.poll(() => dissents().length, { timeout: 60_000 }).toBe(5)
    const calls = new Map(named("test/Ledger/record").map((call) => [call.spanContext().spanId, call]))
    for (const { spanContext, attributes, severityNumber } of dissents()) {
      const call = calls.get(spanContext?.spanId ?? "")
      expect(call?.status.code).toBe(0)
      expect(attributes).toMatchObject({
        "lockstep.replica": "r1",
        "lockstep.log.seq": call?.attributes["lockstep.log.seq"],
      })
      expect(attributes["lockstep.output.actual"]).not.toBe(attributes["lockstep.output.expected"])
      expect(severityNumber).toBe(SeverityNumber.WARN)
    }
  })
})

describe("replica processes", () => {
  it("export spans under their own names in the caller's trace, without duplicates after a kill", async () => {
    await using receiver = await Receiver.start()
    const telemetry = {
      OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
      OTEL_EXPORTER_OTLP_PROTOCOL: "http/protobuf",
      OTEL_BSP_SCHEDULE_DELAY: "50",
      OTEL_METRICS_EXPORTER: "none",
      OTEL_LOGS_EXPORTER: "none",
    }
    await using group = await ProcessGroup.start({ ...ledgers(), env: telemetry })
    await using client = await group.connect()
    const ledger = client.actor(Ledger, "key")
    const processed = () => receiver.spans.filter(({ span }) => span.name === "process cmd.main.0")
    for (let i = 0; i < 4; i++) await ledger.record(`${i}`)
    await expect.poll(() => processed().length, { timeout: 60_000 }).toBe(12)
    await group.replica("r1").kill()
    await group.replica("r1").start()
    await ledger.record("after")
    await expect.poll(() => processed().length, { timeout: 60_000 }).toBe(15)
    const sent = new Map(named("send cmd.main.0").map((span) => [span.spanContext().spanId, span]))
    const parents = processed().map(({ span }) => sent.get(span.parentSpanId)?.spanContext().traceId)
    expect(parents).toEqual(processed().map(({ span }) => span.traceId))
    const of = (instance: string) => processed().filter((received) => received.instance === instance).length
    expect(["r0", "r1", "r2"].map(of)).toEqual([5, 5, 5])
    expect(new Set(receiver.spans.map(({ span }) => span.spanId)).size).toBe(receiver.spans.length)
    expect([receiver.contentTypes, receiver.refused]).toEqual([new Set(["application/x-protobuf"]), []])
  })
})
