import { gzipSync } from "node:zlib"
import { describe, expect, it } from "vitest"
import { GroupActivity } from "../src/readers/activity/group-activity.ts"
import type { ReceivedSpan } from "../src/readers/activity/otlp.ts"
import { receiveSpans } from "../src/readers/activity/span-receiver.ts"
import { TraceStore } from "../src/readers/activity/trace-store.ts"

function span(spanId: string, fields: Partial<ReceivedSpan> = {}): ReceivedSpan {
  const empty = { parentSpanId: undefined, attributes: {}, events: [], links: [] }
  return {
    ...empty,
    traceId: "t",
    spanId,
    name: spanId,
    service: "web",
    startMs: 0,
    durationMs: 1,
    ...fields,
  }
}

describe("the trace store", () => {
  it("orders spans as a waterfall, whatever the order of their arrival", () => {
    const store = new TraceStore()
    store.add([
      span("apply", { parentSpanId: "process", service: "replica" }),
      span("vote", { parentSpanId: "call", startMs: 2 }),
      span("orphan", { parentSpanId: "absent", startMs: 9 }),
      span("process", { parentSpanId: "call", service: "replica", attributes: { "lockstep.replica": "r1" } }),
      span("call"),
    ])
    expect(store.get("t")?.spans.map(({ depth, name, source }) => `${depth} ${name} ${source}`)).toEqual([
      "0 call web",
      "1 process r1",
      "2 apply r1",
      "1 vote web",
      "0 orphan web",
    ])
  })

  it("discards the oldest traces, and cuts off an endless one", () => {
    const store = new TraceStore(3 * 1024 * 1024)
    for (let i = 0; i < 10_000; i++) store.add([span("call", { traceId: `t${i}` })])
    expect([store.get("t0"), store.get("t9999")?.spans.length]).toEqual([undefined, 1])
    store.add(Array.from({ length: 6000 }, (_, i) => span(`s${i}`, { parentSpanId: `s${i - 1}` })))
    const { spans = [], droppedSpans = 0 } = store.get("t") ?? {}
    expect(droppedSpans).toBeGreaterThan(0)
    expect(spans.length + droppedSpans).toBe(6000)
  })
})

describe("the span receiver", () => {
  const sent = { traceId: "A".repeat(32), spanId: "b".repeat(16), name: "GET /", status: { code: 2 } }
  const times = { startTimeUnixNano: "2000000", endTimeUnixNano: 5_000_000 }
  const attributes = [{ key: "status", value: { intValue: "500" } }]
  const spans = [{ ...sent, ...times, attributes }, sent, null]
  const body = JSON.stringify({ resourceSpans: [{ scopeSpans: [{ spans }] }] })
  const json = { "content-type": "application/json" }

  it("reads OTLP's JSON, and refuses everything else with a reason", async () => {
    const received: Array<ReceivedSpan> = []
    await using receiver = await receiveSpans(0, (some) => void received.push(...some))
    const post = async (
      headers: Record<string, string>,
      content: string | Uint8Array<ArrayBuffer> = body,
    ): Promise<string> => {
      const response = await fetch(receiver.url, { method: "POST", headers, body: content })
      return `${response.status} ${await response.text()}`
    }
    expect(await post({ ...json, origin: "http://other.test" })).toMatch(/^403 /)
    expect(await post({ "content-type": "application/x-protobuf" })).toMatch(/^415 .*http\/json/)
    expect(await post(json, "{")).toMatch(/^400 /)
    expect(received).toEqual([])
    expect(await post({ ...json, "content-encoding": "gzip" }, gzipSync(body))).toBe("200 {}")
    expect(received).toMatchObject([
      { traceId: "a".repeat(32), startMs: 2, durationMs: 3, error: "error", attributes: { status: 500 } },
    ])
  })
})

describe("a group's series", () => {
  const idle = { calls: 0, partitions: [], isSampled: false, failed: 0, latencies: [] }
  const busy = {
    second: 1,
    calls: 1000,
    partitions: [[0, 1000]],
    isSampled: true,
    failed: 1,
    latencies: [[1, 10]],
  } as const
  const slow = {
    second: 1,
    calls: 20,
    partitions: [[0, 20]],
    isSampled: false,
    failed: 0,
    latencies: [[50, 20]],
  } as const

  it("counts each partition once in a pool of state machine replicas", () => {
    const activity = new GroupActivity("main")
    for (const [index, partition] of [0, 0, 1, 1].entries()) {
      const seconds = [{ ...busy, partitions: [[partition, 1000]] } as const, { ...idle, second: 2 }]
      activity.add(`r${index}`, { isShared: true, calls: [], errors: [], seconds })
    }
    expect(activity.series.points).toMatchObject([{ callsPerSecond: 2000, errorsPerSecond: 200 }])
  })

  it.each([
    [false, 1020],
    [true, 1000],
  ])("weighs samples by their replica's calls (shared: %s)", (isShared, callsPerSecond) => {
    const activity = new GroupActivity("main")
    activity.add("r0", { isShared, calls: [], errors: [], seconds: [busy, { ...idle, second: 2 }] })
    activity.add("r1", { isShared, calls: [], errors: [], seconds: [slow] })
    expect(activity.series.points).toEqual([
      { timeMs: 2000, callsPerSecond, errorsPerSecond: 100, latencyMs: { p50: 1, p95: 1, p99: 50 } },
    ])
  })
})
