import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { type ActorCallTarget, Command, defineActor, Replicated } from "@lockstep/actor"
import {
  ClientId,
  digest,
  Diverged,
  GroupName,
  NoQuorum,
  type Outcome,
  Overloaded,
  Partition,
  ReplicaId,
  sliceOf,
} from "@lockstep/core"
import { type Decision, stateMachine } from "@lockstep/replication"
import { context, type Context, createTraceState, trace, TraceFlags } from "@opentelemetry/api"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { CallTracer } from "../../src/telemetry/traces/call-tracer.ts"
import { DEV_SERVER_NAME } from "../../src/telemetry/traces/dev-server.ts"
import {
  decodeRetroactiveTraceRequest,
  encodeRetroactiveTraceReply,
} from "../../src/telemetry/traces/unsampled/notice.ts"
import {
  RETROACTIVE_TRACES_PER_BATCH_MAX,
  RETROACTIVE_TRACES_PER_SECOND_MAX,
  UNSAMPLED_CALLS_MAX,
} from "../../src/telemetry/traces/unsampled/unsampled.ts"
import { type EventLoopTurn, PendingCall } from "../../src/client/pending-call.ts"
import { Recorder } from "../recorder.ts"

const mode = stateMachine({ faults: 2, faultModel: "byzantine" })
const [r0, r1, r2, r3, r4] = ["r0", "r1", "r2", "r3", "r4"].map((name) => ReplicaId(name)) as [
  ReplicaId,
  ReplicaId,
  ReplicaId,
  ReplicaId,
  ReplicaId,
] // one per name
const RETURNED: Outcome = { _tag: "Returned", value: 1 }
const id = (digit: number): string => `${digit}`.repeat(16)

@Replicated({ name: "test/Box", version: 1, mode })
class Box {
  @Command()
  put(): number {
    return 1
  }
}

const definition = defineActor(Box)
const member = definition.members.get("put")
if (member === undefined) throw new Error("the class has lost its method")
const callee: ActorCallTarget = { definition, member, key: "k" }
const args = sliceOf(Buffer.of())

/** Three of five replicas cast matching votes. */
const decision: Decision = {
  firstVoteMs: 20,
  match: [r0, r1, r2],
  dissent: [],
  missing: [r3, r4],
  spans: new Map(),
}

const undecided = {
  needed: 3,
  missing: [],
  command: undefined,
  detail: "Nobody agrees.",
  testimonies: [{ replica: r0, seq: 7, digest: digest("wrong"), outcome: undefined }],
}

function partitionClient({ compactTraces = false, target = callee, server = "n0" } = {}) {
  const notices: Array<NonNullable<ReturnType<typeof decodeRetroactiveTraceRequest>>> = []
  const calls = new CallTracer({
    mode,
    group: GroupName("main"),
    partition: Partition(0),
    client: ClientId("c0"),
    replicas: 5,
    baggage: [],
    traceKeys: true,
    compactTraces,
    connection: { server },
    notify: (bytes) => {
      const notice = decodeRetroactiveTraceRequest(bytes)
      if (notice === undefined) throw new Error("a notice that nobody understands")
      notices.push(notice)
    },
  })
  const begun = (count: number, startMs = 10): ReadonlyArray<PendingCall> => {
    const caller = { resolve: () => undefined, reject: () => undefined }
    const turn: EventLoopTurn = { startMs, overlooked: undefined, isTraced: true }
    const made = Array.from(
      { length: count },
      (_, place) =>
        new PendingCall([target, args, undefined], caller, { parent: context.active(), turn, place }),
    )
    calls.begin(made, turn)
    return made
  }
  return {
    calls,
    notices,
    begin: (count = 1, startMs = 10): ReadonlyArray<PendingCall> => begun(count, startMs),
    /** Creates, sends and decides a batch of `count` calls. */
    decide: (
      seq: number,
      of: { readonly count?: number; readonly decision?: Decision; readonly outcome?: Outcome } = {},
    ): void => {
      const { count = 1, outcome = RETURNED } = of
      const made = begun(count)
      calls.sent(made, 15)
      calls.sent(made, 99)
      const outcomes = made.map(() => outcome)
      calls.settled({ calls: made, outcomes, seq, decision: of.decision ?? decision }, 30)
    },
    dissents: (replica: ReplicaId, seq: number, differing: ReadonlyArray<number> = []): void => {
      calls.handleDissent({
        _tag: "Dissent",
        replica,
        seq,
        expected: digest("right"),
        actual: digest("wrong"),
        differing: () => differing,
      })
      calls.flush()
    },
  }
}

let recorder: Recorder
beforeEach(() => {
  vi.useFakeTimers()
  recorder = new Recorder()
})
afterEach(() => {
  recorder[Symbol.dispose]()
  vi.useRealTimers()
})

const named = (name: string) => recorder.named(name)
const originMs = (): number => Date.now() - performance.now()

describe("an unsampled call", () => {
  it("produces no span and sends no trace context if no replica dissents", () => {
    const { begin, calls, decide, notices } = partitionClient()
    expect(begin().map((made) => made.trace)).toEqual([undefined])
    decide(7)
    calls.handleLateVote({ replica: r3, seq: 7, isMatch: true, spans: undefined })
    calls.flush()
    expect([recorder.spans, notices]).toEqual([[], []])
  })

  it("is traced with its original times after a dissent, and the replicas are notified", () => {
    const { decide, dissents, notices } = partitionClient()
    decide(7, { decision: { ...decision, match: [r0, r1, r3], dissent: [r2], missing: [r4] } })
    dissents(r2, 7)
    const [span] = named("test/Box/put")
    const [send] = named("send cmd.main.0")
    const [vote] = named("vote test/Box/put")
    expect(recorder.spans).toHaveLength(3)
    expect(span?.parent).toMatchObject({ traceFlags: TraceFlags.SAMPLED, isRemote: true })
    expect([send, vote].map((below) => below?.parent?.spanId)).toEqual(
      [1, 2].map(() => span?.spanContext().spanId),
    )
    expect(span?.attributes).toMatchObject({
      "lockstep.log.seq": 7,
      "lockstep.votes.match": 3,
      "lockstep.votes.dissent": 1,
      "lockstep.actor.key": "k",
    })
    const times = (startMs: number, endMs: number) =>
      [startMs, endMs].map((ms) => expect.closeTo(originMs() + ms, 0))
    expect(span?.times).toEqual(times(10, 30))
    expect(send?.times).toEqual(times(10, 15))
    vi.advanceTimersByTime(2000)
    expect(vote?.times).toEqual(times(20, 30))
    const { traceId, spanId } = send?.spanContext() ?? {}
    const noticed = { index: 0, type: "test/Box", member: "put", trace: `00-${traceId}-${spanId}-01` }
    expect(notices).toEqual([{ client: "c0", seq: 7, calls: [noticed] }])
  })

  it("is sampled under `lockstep dev`, and keeps its trace and tracestate", () => {
    const above = {
      traceId: "a".repeat(32),
      spanId: id(1),
      traceFlags: 0,
      traceState: createTraceState("a=b-00"),
    }
    using _ = vi.spyOn(context, "active").mockReturnValue(trace.setSpanContext(ROOT, above))
    const target = { ...callee, definition: { ...definition, messaging: true } }
    const [made] = partitionClient({ target, server: DEV_SERVER_NAME }).begin()
    expect(made?.trace).toBe(`00-${above.traceId}-${id(1)}-01\na=b-00`)
  })

  it("joins the trace in which it was made", () => {
    const { begin, calls, dissents } = partitionClient()
    const above = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: TraceFlags.NONE }
    const active = vi.spyOn(context, "active")
    active.mockReturnValue(trace.setSpanContext(ROOT, above))
    const made = begin()
    active.mockRestore()
    calls.settled({ calls: made, outcomes: [RETURNED], seq: 7, decision }, 30)
    dissents(r3, 7)
    expect(named("test/Box/put").map(({ parent }) => parent)).toEqual([
      { ...above, traceFlags: TraceFlags.SAMPLED, isRemote: true },
    ])
  })

  it("is traced once for several dissents, and its vote span links to each replica's span in any order", () => {
    const { calls, decide, dissents, notices } = partitionClient()
    const told = (replica: ReplicaId, spanId: string): void =>
      calls.handleNoticeReply(replica, encodeRetroactiveTraceReply({ seq: 7, spans: new Map([[0, spanId]]) }))
    decide(7)
    calls.handleLateVote({ replica: r3, seq: 7, isMatch: false, spans: undefined })
    dissents(r3, 7)
    told(r0, id(1))
    told(r4, id(5))
    told(r1, id(2))
    calls.handleLateVote({ replica: r4, seq: 7, isMatch: false, spans: undefined })
    dissents(r4, 7)
    told(r3, id(4))
    told(r3, id(6))
    const [vote] = named("vote test/Box/put")
    expect(vote?.ends).toHaveLength(0)
    told(r2, id(3))
    expect(recorder.spans).toHaveLength(3)
    expect(notices).toHaveLength(1)
    expect(vote?.ends).toHaveLength(1)
    expect(vote?.attributes["lockstep.votes.dissent"]).toBe(2)
    expect(
      vote?.linked.map(([spanId, attributes = {}]) => [
        spanId,
        attributes["lockstep.replica"],
        attributes["lockstep.vote"],
      ]),
    ).toEqual([
      [id(1), "r0", "match"],
      [id(2), "r1", "match"],
      [id(5), "r4", "dissent"],
      [id(4), "r3", "dissent"],
      [id(3), "r2", "match"],
    ])
  })

  it("in a batch is traced if its outcome differed, for each dissenting replica", () => {
    const { decide, dissents, notices } = partitionClient()
    decide(7, { count: 100 })
    dissents(r3, 7, [40, 90])
    dissents(r4, 7, [90, 91])
    expect(notices.map(({ calls }) => calls.map(({ index }) => index))).toEqual([[40, 90], [91]])
    expect(named("test/Box/put")).toHaveLength(3)
  })

  it("in a batch is traced if it is among the first and the differing outcomes are unknown", () => {
    const { decide, dissents, notices } = partitionClient()
    decide(7, { count: 100 })
    dissents(r3, 7)
    dissents(r4, 7)
    expect(notices.map(({ calls }) => calls.map(({ index }) => index))).toEqual([
      Array.from({ length: RETROACTIVE_TRACES_PER_BATCH_MAX }, (_, index) => index),
    ])
  })

  it.each([
    ["all of one turn and the first of the next", [0, 1, 2, 3, 4]],
    ["the last of one turn and all of the next", [1, 2, 3, 4, 5]],
    ["two turns, without their rejected calls", [0, 2, 3, 5]],
    ["two turns, with consecutive indexes across them", [0, 1, 5]],
    ["two turns, with an abandoned call between them", [0, 1, 2, undefined, 3]],
  ])("keeps its own parent and start time if its batch holds %s", (_, places) => {
    const { begin, calls, dissents } = partitionClient()
    const above = (place: number) => ({ traceId: id(1) + id(2), spanId: id(place), traceFlags: 0 })
    const active = vi.spyOn(context, "active")
    for (const place of [1, 2, 3, 4, 5, 6])
      active.mockReturnValueOnce(trace.setSpanContext(ROOT, above(place)))
    const made = [...begin(3, 10), ...begin(3, 110)]
    active.mockRestore()
    const batch = places.map((place) => (place === undefined ? undefined : made[place]))
    calls.settled({ calls: batch, outcomes: batch.map(() => RETURNED), seq: 7, decision }, 30)
    dissents(r3, 7)
    const told = named("test/Box/put").map(({ parent, times }) => [parent?.spanId, times[0]])
    const expected = places.filter((place) => place !== undefined)
    const since = (place: number): number => originMs() + (place < 3 ? 10 : 110)
    // The system clock may be off by a few milliseconds.
    expect(told).toEqual(expected.map((place) => [id(place + 1), expect.closeTo(since(place), -1)]))
  })

  it("is traced subject to a rate limit", () => {
    const { decide, dissents } = partitionClient()
    for (let seq = 1; seq <= 200; seq++) {
      decide(seq)
      dissents(r3, seq)
    }
    expect(named("test/Box/put")).toHaveLength(RETROACTIVE_TRACES_PER_SECOND_MAX)
    vi.advanceTimersByTime(1000)
    decide(201)
    dissents(r3, 201)
    expect(named("test/Box/put")).toHaveLength(RETROACTIVE_TRACES_PER_SECOND_MAX + 1)
  })

  it.each([
    [UNSAMPLED_CALLS_MAX - 1, 1],
    [UNSAMPLED_CALLS_MAX, 0],
  ])("is eventually evicted: after %i other calls it is traced %i times", (others, times) => {
    const { decide, dissents } = partitionClient()
    decide(1)
    decide(2, { count: others })
    dissents(r3, 1)
    expect(named("test/Box/put")).toHaveLength(times)
  })

  it("records its error type", () => {
    const { decide, dissents } = partitionClient()
    decide(7, { outcome: { _tag: "Threw", code: "Full", data: null } })
    dissents(r3, 7)
    expect(named("test/Box/put").map(({ attributes }) => attributes["error.type"])).toEqual(["Full"])
  })

  it("does not retain the data of its error", () => {
    setFlagsFromString("--expose-gc")
    const collect = runInNewContext("gc") as () => void // exposed by that flag
    const { decide } = partitionClient()
    collect()
    const before = process.memoryUsage().heapUsed
    for (let seq = 1; seq <= 100; seq++)
      decide(seq, {
        outcome: { _tag: "Threw", code: "Full", data: Array.from({ length: 10_000 }, (_, i) => i / 2) },
      })
    collect()
    expect(process.memoryUsage().heapUsed - before).toBeLessThan(2_000_000)
  })
})

describe("an unsampled call without a quorum", () => {
  it("is traced with its original times, with one notice for all calls that failed together", () => {
    const { begin, calls, notices } = partitionClient()
    const made = begin(20)
    calls.sent(made, 15)
    const error = new Diverged(undecided)
    const contexts = made.slice(3).map((each) => calls.failed({ call: each, error, calls: made }, 30))
    calls.flush()
    calls.flush()
    const told = named("test/Box/put")
    expect(told).toHaveLength(RETROACTIVE_TRACES_PER_BATCH_MAX)
    expect(contexts.filter((each) => each !== undefined)).toHaveLength(RETROACTIVE_TRACES_PER_BATCH_MAX)
    expect(contexts[0] && trace.getSpanContext(contexts[0])).toEqual(told[0]?.spanContext())
    expect(told[0]?.attributes).toMatchObject({
      "error.type": "Diverged",
      "lockstep.log.seq": 7,
      "lockstep.actor.key": "k",
    })
    const times = (startMs: number, endMs: number) =>
      // The system clock may be off by a few milliseconds.
      [startMs, endMs].map((ms) => expect.closeTo(originMs() + ms, -1))
    expect(told[0]?.times).toEqual(times(10, 30))
    const [send] = named("send cmd.main.0")
    expect(send?.times).toEqual(times(10, 15))
    const { traceId, spanId } = send?.spanContext() ?? {}
    expect(notices.map(({ seq, calls: noticed }) => [seq, noticed.map(({ index }) => index)])).toEqual([
      [7, Array.from({ length: RETROACTIVE_TRACES_PER_BATCH_MAX }, (_, i) => i + 3)],
    ])
    expect(notices[0]?.calls[0]?.trace).toBe(`00-${traceId}-${spanId}-01`)
  })

  it("is traced without a notice if it was never sent", () => {
    const { begin, calls, notices } = partitionClient()
    const [made] = begin()
    const error = new NoQuorum({ ...undecided, testimonies: [], seq: undefined })
    if (made !== undefined) calls.failed({ call: made, error }, 30)
    calls.flush()
    expect(named("test/Box/put").map(({ attributes }) => attributes["error.type"])).toEqual(["NoQuorum"])
    expect(notices).toEqual([])
  })

  it("is traced subject to a rate limit, and other errors are not traced", () => {
    const { begin, calls } = partitionClient()
    for (let seq = 1; seq <= 100; seq++) {
      const made = begin()
      const [waiting] = made
      if (waiting === undefined) continue
      calls.failed({ call: waiting, error: new Overloaded("much to do"), calls: made }, 30)
      calls.failed({ call: waiting, error: new NoQuorum({ ...undecided, seq }), calls: made }, 30)
      calls.flush()
    }
    expect(named("test/Box/put")).toHaveLength(RETROACTIVE_TRACES_PER_SECOND_MAX)
  })
})

describe("a sampled call under compactTraces", () => {
  beforeEach(() => {
    const above = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: TraceFlags.SAMPLED }
    const active = vi.spyOn(context, "active").mockReturnValue(trace.setSpanContext(ROOT, above))
    return () => active.mockRestore()
  })

  it("has one span, and gets the others below it after a dissent", () => {
    const { decide, dissents, notices } = partitionClient({ compactTraces: true })
    decide(7)
    const attributes = { "lockstep.log.seq": 7, "lockstep.votes.match": 3 }
    expect(recorder.spans).toMatchObject([{ name: "test/Box/put", attributes, ends: [undefined] }])
    dissents(r3, 7)
    const [compact, full] = named("test/Box/put")
    expect([full?.parent?.spanId, notices.length]).toEqual([compact?.spanContext().spanId, 1])
  })

  it("asks the replicas for their spans if it finds no quorum", () => {
    const { begin, calls, notices } = partitionClient({ compactTraces: true })
    const made = begin()
    for (const call of made)
      calls.failed({ call, error: new NoQuorum({ ...undecided, seq: 7 }), calls: made }, 30)
    calls.flush()
    expect(recorder.spans[0]).toMatchObject({ attributes: { "error.type": "NoQuorum" }, ends: [undefined] })
    expect(notices).toMatchObject([{ seq: 7 }])
  })

  it.each([false, true])("sends its context only if its class has messaging: %s", (messaging) => {
    const target = { ...callee, definition: { ...definition, messaging } }
    const [made] = partitionClient({ compactTraces: true, target }).begin()
    expect(made?.trace !== undefined).toBe(messaging)
  })
})

const ROOT: Context = context.active()
