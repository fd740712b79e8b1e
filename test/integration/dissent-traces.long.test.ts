import { context, type SpanContext, SpanKind, trace, TraceFlags } from "@opentelemetry/api"
import {
  AlwaysOffSampler,
  ParentBasedSampler,
  type ReadableSpan,
  TracerProvider,
} from "@opentelemetry/sdk-trace"
import { Diverged } from "lockstep"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { inMemory, isBelow } from "../telemetry/in-memory.ts"
import type { ReceivedSpan } from "../telemetry/otlp.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { Ledger } from "./ledger.ts"
import { ledgers } from "./load.ts"

const { named, records, spanProcessors, spans } = inMemory()
/** Samples no root span, while the default provider samples all. Both follow the parent's decision. */
const choosy = new TracerProvider({
  spanProcessors,
  sampler: new ParentBasedSampler({ root: new AlwaysOffSampler() }),
})

const millisOf = ([seconds, nanos]: readonly [number, number] = [0, 0]): number =>
  seconds * 1000 + nanos / 1e6
/** Tolerances for clock skew between processes, and for a slow process. */
const CLOCKS_MS = 10
const SLOW_MS = 1000

const exportingTo = (receiver: Receiver) => ({
  OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
  OTEL_EXPORTER_OTLP_PROTOCOL: "http/json",
  OTEL_BSP_SCHEDULE_DELAY: "50",
  OTEL_METRICS_EXPORTER: "none",
  OTEL_LOGS_EXPORTER: "none",
})

describe("a replica that returns wrong results", () => {
  /** The number of calls that the faulty replica answers correctly before its first wrong result. */
  const RIGHT = 100
  const unsampled = {
    traceId: "0af7651916cd43dd8448eb211c80319c",
    spanId: "b7ad6b7169203331",
    traceFlags: TraceFlags.NONE,
  }
  const below = <Result>(parent: SpanContext, run: () => Result): Result =>
    context.with(trace.setSpanContext(context.active(), parent), run)

  async function lying() {
    const stack = new AsyncDisposableStack()
    const receiver = stack.use(await Receiver.start())
    const group = stack.use(
      await ProcessGroup.start({ ...ledgers({ r1: "value" }), env: exportingTo(receiver) }),
    )
    const client = stack.use(await group.connect())
    const ledger = client.actor(Ledger, "key")
    for (let i = 0; i < RIGHT; i++) await below(unsampled, () => ledger.record(`${i}`))
    const received = (name: string) => receiver.spans.filter(({ span }) => span.name === name)
    return { receiver, ledger, received, [Symbol.asyncDispose]: () => stack.disposeAsync() }
  }

  /** The links of a vote span: each replica, its verdict and the digest of its output. */
  function linksOf(
    vote: ReadableSpan | undefined,
    processed: ReadonlyArray<{ readonly instance: string; readonly span: ReceivedSpan }>,
  ) {
    return vote?.links.map(({ context: linked, attributes = {} }) => {
      const to = processed.find(({ span }) => span.spanId === linked.spanId)
      return {
        replica: attributes["lockstep.replica"],
        verdict: attributes["lockstep.vote"],
        instance: to?.instance,
        sameTrace: to?.span.traceId === linked.traceId,
        digest: to?.span.attributes.find(({ key }) => key === "lockstep.output.digest")?.value["stringValue"],
      }
    })
  }

  it("is linked from the vote span as a dissent, next to the agreeing replicas", async () => {
    await using run = await lying()
    await run.ledger.record("traced")
    await expect.poll(() => run.received("process cmd.main.0").length, { timeout: 60_000 }).toBe(3)
    await expect.poll(() => named("vote test/Ledger/record"), { timeout: 60_000 }).toHaveLength(1)
    const [vote] = named("vote test/Ledger/record")
    const links = linksOf(vote, run.received("process cmd.main.0"))
    expect(links?.map(({ replica }) => replica).toSorted()).toEqual(["r0", "r1", "r2"])
    expect(links?.map(({ instance, sameTrace }) => [instance, sameTrace])).toEqual(
      links?.map(({ replica }) => [replica, true]),
    )
    expect(links?.filter(({ verdict }) => verdict === "dissent").map(({ replica }) => replica)).toEqual([
      "r1",
    ])
    const digests = new Map(links?.map(({ replica, digest }) => [replica, digest]))
    expect(digests.get("r0")).toBe(digests.get("r2"))
    expect(digests.get("r0")).not.toBe(digests.get("r1"))
    expect(vote?.attributes["lockstep.votes.dissent"]).toBe(1)
  })

  /** Returns the position of the entry that the replicas have traced. The partition's secret takes up to three entries. */
  function seqOf([first]: ReadonlyArray<{ readonly span: ReceivedSpan }>): number {
    const seq = Number(
      first?.span.attributes.find(({ key }) => key === "lockstep.log.seq")?.value["intValue"],
    )
    expect(seq).toBeGreaterThan(RIGHT + 2)
    return seq
  }

  type Run = Awaited<ReturnType<typeof lying>>
  /** The number of `apply` spans received; 0 until the vote span, which links to them, has ended. */
  const applied = (run: Run): number =>
    named("vote test/Ledger/record").length === 1 ? run.received("apply test/Ledger/record").length : 0

  /**
   * Expects the complete trace of the call with the dissent, and no spans of the earlier, unsampled calls.
   */
  function expectWhole(run: Run, parent: Partial<SpanContext>): void {
    const [call] = named("test/Ledger/record")
    const [send] = named("send cmd.main.0")
    const [vote] = named("vote test/Ledger/record")
    expect(spans()).toHaveLength(3)
    expect(call?.kind).toBe(SpanKind.CLIENT)
    expect(call?.parentSpanContext).toMatchObject(parent)
    expect(call?.spanContext().traceId).toBe(parent.traceId ?? call?.spanContext().traceId)
    expect([send, vote].map((span) => span !== undefined && isBelow(span, call))).toEqual([true, true])
    const processed = run.received("process cmd.main.0")
    expect(call?.attributes).toMatchObject({
      "lockstep.log.seq": seqOf(processed),
      "lockstep.votes.dissent": 1,
    })
    expect(processed.map(({ instance }) => instance).toSorted()).toEqual(["r0", "r1", "r2"])
    for (const { span } of processed)
      expect([span.traceId, span.parentSpanId]).toEqual([
        send?.spanContext().traceId,
        send?.spanContext().spanId,
      ])
    const above = run.received("apply test/Ledger/record").map(({ span }) => span.parentSpanId)
    expect(new Set(above)).toEqual(new Set(processed.map(({ span }) => span.spanId)))
    expect(run.receiver.spans).toHaveLength(6)
    const links = linksOf(vote, processed)
    expect(
      links?.map(({ replica, instance, sameTrace }) => [replica, instance, sameTrace]).toSorted(),
    ).toEqual(["r0", "r1", "r2"].map((replica) => [replica, replica, true]))
    expect(links?.filter(({ verdict }) => verdict === "dissent").map(({ replica }) => replica)).toEqual([
      "r1",
    ])
    const digests = new Map(links?.map(({ replica, digest }) => [replica, digest]))
    expect(digests.get("r0")).toBe(digests.get("r2"))
    expect(digests.get("r0")).not.toBe(digests.get("r1"))
    const told = records
      .getFinishedLogRecords()
      .filter(({ eventName }) => eventName === "lockstep.vote.dissent")
    expect(told.map(({ spanContext }) => spanContext?.spanId)).toEqual([call?.spanContext().spanId])
    const startMs = millisOf(call?.startTime)
    const endMs = millisOf(call?.endTime)
    for (const { span } of run.receiver.spans) {
      const { startTimeUnixNano, endTimeUnixNano } = span
      expect(Number(startTimeUnixNano) / 1e6).toBeGreaterThanOrEqual(startMs - CLOCKS_MS)
      expect(Number(startTimeUnixNano) / 1e6).toBeLessThanOrEqual(Number(endTimeUnixNano) / 1e6)
      expect(Number(startTimeUnixNano) / 1e6).toBeLessThanOrEqual(endMs + SLOW_MS)
    }
  }

  it("causes a complete trace of an unsampled call, under the caller's span", async () => {
    await using run = await lying()
    await below(unsampled, () => run.ledger.record("untraced"))
    await expect.poll(() => applied(run), { timeout: 60_000 }).toBe(3)
    expectWhole(run, { traceId: unsampled.traceId, spanId: unsampled.spanId })
  })

  it("causes a complete trace if a second replica is wrong too and no quorum agrees", async () => {
    await using receiver = await Receiver.start()
    await using group = await ProcessGroup.start({
      ...ledgers({ r0: "value", r1: "error" }),
      env: exportingTo(receiver),
    })
    await using client = await group.connect()
    const ledger = client.actor(Ledger, "key")
    for (let i = 0; i < RIGHT; i++) await below(unsampled, () => ledger.record(`${i}`))
    await expect(below(unsampled, () => ledger.record("undecided"))).rejects.toBeInstanceOf(Diverged)
    const executed = () => receiver.spans.filter(({ span }) => span.name === "apply test/Ledger/record")
    await expect.poll(() => executed().length, { timeout: 60_000 }).toBe(3)
    const [call] = named("test/Ledger/record")
    const [send] = named("send cmd.main.0")
    expect(spans()).toHaveLength(2)
    expect(call?.parentSpanContext).toMatchObject({ traceId: unsampled.traceId, spanId: unsampled.spanId })
    const processed = receiver.spans.filter(({ span }) => span.name === "process cmd.main.0")
    expect(call?.attributes).toMatchObject({ "lockstep.log.seq": seqOf(processed), "error.type": "Diverged" })
    expect(processed.map(({ instance }) => instance).toSorted()).toEqual(["r0", "r1", "r2"])
    expect(new Set(processed.map(({ span }) => span.parentSpanId))).toEqual(
      new Set([send?.spanContext().spanId]),
    )
    expect(receiver.spans).toHaveLength(6)
    const told = records.getFinishedLogRecords().filter(({ eventName }) => eventName === "lockstep.no_quorum")
    expect(told.map(({ spanContext }) => spanContext?.spanId)).toEqual([call?.spanContext().spanId])
  })

  it("causes a complete trace of an unsampled call that is its own root", async () => {
    await using run = await lying()
    trace.disable()
    trace.setGlobalTracerProvider(choosy)
    await run.ledger.record("untraced")
    await expect.poll(() => applied(run), { timeout: 60_000 }).toBe(3)
    expectWhole(run, {})
  })
})
