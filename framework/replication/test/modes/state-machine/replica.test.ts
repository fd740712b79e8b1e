import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import {
  BatchWriter,
  ClientId,
  decodeVoteStatement,
  decodeVote,
  encodeIntoSharedBuffer,
  encodeVoteRequest,
  type Entry,
  ReplicaId,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { at } from "../../harness/now.ts"

const r0 = ReplicaId("r0")
const client = ClientId("someone--rqhmv")

function world(): Cluster {
  return new Cluster(byzantine)
}

/** Returns a batch with one `add(1)` on actor "a", in the session opened by entry 1. */
function add(number: number, settledBelow = 0): Uint8Array {
  const writer = new BatchWriter()
  writer.add("Counter", "add", "a", encodeIntoSharedBuffer([1]), undefined)
  return writer.seal({ client, session: SessionId(1), number, settledBelow })
}

const NO_ARGUMENTS = encodeIntoSharedBuffer([])

function opened(): Cluster {
  const w = world()
  w.put(CORE_ENTRIES.encode("Opening", { client, number: 0 }))
  w.read(r0)
  w.network.toClient.length = 0
  return w
}

function entry(seq: number, payload: Uint8Array = Buffer.from("?")): Entry {
  return { seq, timeNs: BigInt(seq), source: `client.${client}`, payload }
}

describe("a state machine replica", () => {
  it("reaches the same state however the log is split into deliveries", async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 1, maxLength: 20 }), (pieces) => {
        const w = world()
        for (let i = 0; i < 20; i++) w.client.issue("add", `k${i % 3}`, i)
        w.run()
        w.restart(r0)
        for (const piece of pieces) w.read(r0, piece)
        w.read(r0)
        const [a, b] = [w.replica(r0).status, w.replica(ReplicaId("r1")).status]
        expect(a.stateDigest()).toBe(b.stateDigest())
        expect(a.chain).toBe(b.chain)
      }),
    )
  })

  it("replies to a duplicate batch with its first vote, and executes it once", () => {
    const w = opened()
    w.put(add(1))
    w.put(add(1))
    w.read(r0)
    const [first, second] = w.network.toClient.map(({ bytes }) => decodeVote(bytes))
    expect(second?.statement).toBe(first?.statement)
    expect(decodeVoteStatement(first?.statement ?? "").seq).toBe(2)
    expect(w.replica(r0).status.executed).toBe(1)
  })

  it("does not reply to a duplicate batch that its client has settled", () => {
    const w = opened()
    w.put(add(1))
    w.put(add(2, 2))
    w.read(r0)
    w.network.toClient.length = 0
    w.put(add(1))
    w.read(r0)
    expect(w.network.toClient).toHaveLength(0)
    expect(w.replica(r0).status.executed).toBe(2)
  })

  it("refuses a batch in another client's session", () => {
    const w = opened()
    const writer = new BatchWriter()
    writer.add("Counter", "add", "a", encodeIntoSharedBuffer([1]), undefined)
    w.put(writer.seal({ client: ClientId("mallory"), session: SessionId(1), number: 1, settledBelow: 0 }))
    w.read(r0)
    expect(w.replica(r0).status.executed).toBe(0)
  })

  it("votes only on entries appended after it started", () => {
    const w = world()
    w.client.issue("add", "a", 1)
    w.run()
    w.restart(r0)
    w.read(r0)
    expect(w.network.toClient).toHaveLength(0)
    expect(w.replica(r0).status.caughtUp).toBe(true)
    w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    expect(w.network.toClient).toHaveLength(1)
  })

  it("repeats its vote only for the client that owns the session", () => {
    const w = opened()
    w.put(add(1))
    w.read(r0)
    const [vote] = w.network.toClient.splice(0)
    const ask = (from: ClientId) =>
      w.step(r0, {
        _tag: "Message",
        bytes: encodeVoteRequest({ client: from, session: SessionId(1), number: 1, wants: "bytes" }),
      })
    ask(ClientId("mallory"))
    expect(w.network.toClient).toHaveLength(0)
    ask(client)
    expect(w.network.toClient).toEqual([vote])
  })

  it("keeps running when entries and requests are malformed", async () => {
    await fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 60 }), { maxLength: 20 }), (garbage) => {
        const w = opened()
        for (const bytes of garbage) w.put(bytes)
        w.read(r0)
        for (const bytes of garbage) w.replica(r0).step({ _tag: "Message", bytes })
        w.put(add(1))
        w.read(r0)
        expect(w.replica(r0).status.executed).toBe(1)
        expect(w.seen.halts).toHaveLength(0)
      }),
    )
  })

  it("bounds its reply to a batch of 100,000 unknown methods", () => {
    const w = opened()
    const writer = new BatchWriter()
    for (let i = 0; i < 100_000; i++) writer.add("Nobody", "x".repeat(120), "a", NO_ARGUMENTS, undefined)
    w.put(writer.seal({ client, session: SessionId(1), number: 1, settledBelow: 0 }))
    w.read(r0)
    const asked = encodeVoteRequest({ client, session: SessionId(1), number: 1, wants: "bytes" })
    w.step(r0, { _tag: "Message", bytes: asked })
    const bytes = w.network.toClient.reduce((sum, message) => sum + message.bytes.length, 0)
    expect(bytes).toBeGreaterThan(1_000_000)
    expect(bytes).toBeLessThan(20_000_000)
  })

  it("ignores an entry written under another client's name", () => {
    const w = opened()
    w.put(add(1), "client.mallory")
    w.read(r0)
    expect(w.replica(r0).status).toMatchObject({ executed: 0, malformed: 1 })
    w.put(add(1))
    w.read(r0)
    expect(w.replica(r0).status.executed).toBe(1)
  })

  it("ignores a batch with an overlong method name", () => {
    const w = opened()
    const writer = new BatchWriter()
    writer.add("Counter", "x".repeat(129), "a", NO_ARGUMENTS, undefined)
    w.put(writer.seal({ client, session: SessionId(1), number: 1, settledBelow: 0 }))
    w.read(r0)
    expect(w.replica(r0).status.malformed).toBe(1)
  })

  it("reports a log gap after three attempts on one server, and halts if a second server has the same gap", () => {
    const w = world()
    w.client.issue("add", "a", 1)
    w.run()
    const { applied } = w.replica(r0).status
    const steps = [1, 2, 3, 4, 5, 6].map(() => {
      const replica = w.replica(r0)
      const last = w.log.entries.at(-1)
      if (last === undefined) throw new Error("the log holds entries")
      replica.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: applied + 2 })
      replica.step({ _tag: "Entries", entries: [last] })
      return replica.step({ _tag: "Entries", entries: [{ ...last, seq: applied + 2 }] })
    })
    const again = { _tag: "Reattach" }
    const complaint = { ...again, complaint: { reason: "log-gap" } }
    const halt = [{ _tag: "SendToPeer" }, { _tag: "Halt" }]
    expect(steps.flat()).toMatchObject([again, again, complaint, again, again, ...halt])
    expect(steps.flat().filter((output) => "complaint" in output)).toHaveLength(1)
    expect(w.replica(r0).status.halted?.reason).toBe("log-gap")
  })

  it("that falls behind the log's truncation fetches from its peers instead of reporting a gap", () => {
    const w = world()
    w.client.issue("add", "a", 1)
    w.run()
    const replica = byzantine.replica({
      ...w.membership,
      replica: r0,
      definitions: new Map(),
      determinism: "guarded",
      checkpointEveryBatches: 1,
    })
    replica.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 9 })
    const [first] = w.log.entries
    if (first === undefined) throw new Error("the log holds entries")
    expect(replica.step({ _tag: "Entries", entries: [{ ...first, seq: 5 }] })).toEqual([{ _tag: "Reattach" }])
    replica.step({ _tag: "Attached", logId: "log", firstSeq: 5, lastSeq: 9 })
    expect(replica.status).toMatchObject({ halted: undefined, from: 5, caughtUp: false })
  })

  it("reports a log that goes backwards", () => {
    const w = world()
    w.step(r0, { _tag: "Entries", entries: [entry(1), entry(2), entry(1)] })
    expect(w.seen.halts.map((halt) => halt.report.reason)).toEqual(["log-regression"])
  })

  it("halts if the log was deleted and recreated", () => {
    const w = world()
    const attached = { _tag: "Attached", logId: "another", firstSeq: 1, lastSeq: 9 } as const
    w.step(r0, attached)
    expect(w.seen.halts.map((halt) => halt.report.reason)).toEqual(["log-recreated"])
  })

  it("halts if the log starts after its last executed entry", () => {
    const w = opened()
    const attached = { _tag: "Attached", logId: "log", firstSeq: 5, lastSeq: 9 } as const
    w.step(r0, attached)
    expect(w.seen.halts.map((halt) => halt.report.reason)).toEqual(["log-gap"])
  })

  it("rereads its last entry after each attachment, and continues if it is unchanged", () => {
    const w = opened()
    w.put(add(1))
    w.read(r0)
    const again = w.log.entries[1]
    if (again === undefined) throw new Error("the log holds two entries")
    expect(w.replica(r0).status.from).toBe(2)
    w.replica(r0).step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 2 })
    w.replica(r0).step({ _tag: "Entries", entries: [again, { ...entry(3), payload: add(2) }] })
    expect(w.replica(r0).status.executed).toBe(2)
  })

  it("reports a change to its last entry", () => {
    const w = opened()
    w.replica(r0).step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 1 })
    w.step(r0, { _tag: "Entries", entries: [entry(1)] })
    expect(w.seen.halts.map((halt) => halt.report.reason)).toEqual(["log-rewritten"])
  })

  it("reports a missing last entry, and halts if a second server has lost it too", () => {
    const w = opened()
    w.replica(r0).step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 0 })
    const reattached = []
    for (let nowMs = 0; nowMs <= 20_000; nowMs += 500) {
      const outputs = w.step(r0, { _tag: "Tick" }, at(nowMs))
      if (outputs.some((output) => output._tag === "Reattach")) {
        reattached.push(nowMs)
        w.replica(r0).step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 0 }, at(nowMs))
      }
    }
    expect(reattached).toHaveLength(5)
    expect(w.seen.halts.map(({ does }) => does)).toEqual(["Reattach", "Halt"])
    expect(w.seen.halts.map(({ report }) => report.reason)).toEqual(["log-lost-tail", "log-lost-tail"])
  })

  it("does not mistake a one-minute log outage for a lost tail", () => {
    const w = opened()
    w.replica(r0).step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 1 })
    for (let nowMs = 0; nowMs <= 60_000; nowMs += 500) w.step(r0, { _tag: "Tick" }, at(nowMs))
    expect(w.seen.halts).toEqual([])
    w.replica(r0).step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 1 }, at(60_000))
    w.put(add(1))
    w.step(r0, { _tag: "Entries", entries: w.log.entries.slice(0, 2) })
    expect(w.replica(r0).status.executed).toBe(1)
  })

  it("gives commands a monotonic time and distinct random numbers, equal on all replicas", () => {
    const w = new Cluster(byzantine, { actors: [Clock] })
    const calls: Array<Call> = []
    for (const ms of [50n, 10n, 10n, 60n]) {
      calls.push(w.client.issue("read", "a"))
      w.client.flush()
      while (w.network.toLog.length > 0) w.append()
      const last = w.log.entries.pop()
      if (last !== undefined) w.log.entries.push({ ...last, timeNs: ms * 1_000_000n })
      w.run()
    }
    const read = calls.map((call) => value(call) as { now: number; random: number })
    expect(read.map(({ now }) => now)).toEqual([50, 50, 50, 60])
    expect(new Set(read.map(({ random }) => random)).size).toBe(4)
    expect(w.seen.dissents).toHaveLength(0)
  })
})

@Replicated({ name: "Clock", version: 1, mode: byzantine })
class Clock {
  @Command()
  read(context: ActorContext): { now: number; random: number } {
    return { now: context.now, random: context.random() }
  }
}
