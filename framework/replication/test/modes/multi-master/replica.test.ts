import { OutcomeUnknown, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { decodeMessage } from "../../../src/modes/multi-master/message.ts"
import { value } from "../../harness/call.ts"
import { Checkpoints } from "../../harness/checkpoints.ts"
import { CLIENT } from "../../harness/network.ts"
import { ask, baskets, heal, notes, states, turnTo } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

describe("a multi-master group", () => {
  it("executes a command and converges", () => {
    const cluster = notes()
    expect(value(cluster.call("write", "a", "x"))).toBe(1)
    expect(value(cluster.call("write", "a", "y"))).toBe(2)
    expect(ask(cluster, "get", "a")).toBe("y")
    cluster.advance(100)
    expect(states(cluster).size).toBe(1)
  })

  it("accepts writes at a replica that is cut off from its peers and the log", () => {
    const cluster = notes()
    turnTo(cluster, R1)
    expect(value(cluster.call("write", "a", "alone"))).toBe(1)
    expect(states(cluster).size).toBe(2)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    turnTo(cluster, R2)
    expect(ask(cluster, "get", "a")).toBe("alone")
  })

  it("converges after writes on both sides of a partition", () => {
    const cluster = notes()
    turnTo(cluster, R1)
    cluster.call("write", "a", "first")
    cluster.renewClient()
    turnTo(cluster, R2)
    cluster.call("write", "a", "second")
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "get", "a")).toBe("second")
  })

  it("batches closely spaced records until the next tick or a client's request", () => {
    const cluster = notes()
    const written = () =>
      cluster.names.map((name) => cluster.node(name).disk.journal.length).toSorted((a, b) => a - b)
    for (const text of ["x", "y", "z"]) cluster.call("write", "a", text)
    expect(written()).toEqual([1, 1, 3])
    cluster.advance(50)
    expect(written()).toEqual([3, 3, 3])
    for (const text of ["x", "y"]) cluster.call("write", "a", text)
    cluster.client.step({ _tag: "Compare", nowMs: cluster.nowMs })
    cluster.run()
    expect(written()).toEqual([5, 5, 5])
  })

  it("requests records that were lost in transit", () => {
    const cluster = notes()
    cluster.network.isLost = (to) => to === R2
    cluster.call("write", "a", "x")
    cluster.call("write", "a", "y")
    cluster.advance(50)
    cluster.network.isLost = () => false
    expect(states(cluster).size).toBe(2)
    cluster.advance(2000)
    expect(states(cluster).size).toBe(1)
  })

  it("relays the writes of a replica that is down (akka-projection 1069)", () => {
    const cluster = notes()
    turnTo(cluster, R0)
    cluster.network.partition([[CLIENT, R0, R1], [R2]])
    cluster.call("write", "a", "of r0")
    cluster.advance(1000)
    cluster.stop(R0)
    cluster.network.partition([])
    cluster.advance(2000, [R1, R2])
    expect(states(cluster).size).toBe(1)
    turnTo(cluster, R2)
    expect(ask(cluster, "get", "a")).toBe("of r0")
  })

  it("stops waiting for known records once their holders are unreachable", () => {
    const cluster = notes()
    turnTo(cluster, R0)
    cluster.stop(R2)
    ask(cluster, "write", "a", "x")
    cluster.renewClient()
    cluster.network.isLost = (to, bytes) => to === R2 && decodeMessage(bytes)?._tag === "Records"
    cluster.network.partition([])
    cluster.restart(R2)
    cluster.advance(1000)
    expect(cluster.replica(R2).status.caughtUp).toBe(false)
    cluster.network.partition([[CLIENT, R2], [R0], [R1]])
    cluster.advance(4000)
    expect(ask(cluster, "write", "a", "y")).toBe(1)
  })

  it("recovers a restarted replica from its journal", () => {
    const cluster = notes()
    turnTo(cluster, R1)
    cluster.call("write", "a", "x")
    cluster.restart(R1)
    expect(ask(cluster, "write", "a", "y")).toBe(2)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "get", "a")).toBe("y")
  })
})

describe("a command", () => {
  it("is executed once even if its replies are lost and it is resent", () => {
    const cluster = notes()
    turnTo(cluster, R0)
    cluster.network.mute = R0
    const call = cluster.call("write", "a", "x")
    cluster.advance(3000)
    expect(call.settled).toBe(0)
    cluster.network.mute = undefined
    cluster.advance(3000)
    expect(value(call)).toBe(1)
    expect(ask(cluster, "write", "a", "y")).toBe(2)
  })

  it("is looked up at the next replica if the one that executed it is down", () => {
    const cluster = notes()
    turnTo(cluster, R0)
    cluster.network.partition([])
    cluster.network.mute = R0
    const call = cluster.call("write", "a", "x")
    cluster.stop(R0)
    cluster.advance(3000, [R1, R2])
    expect(value(call)).toBe(1)
    expect(cluster.seen.executions).toHaveLength(1)
  })

  it("is not sent to a replica that has gone silent since the previous command", () => {
    const cluster = notes()
    turnTo(cluster, R0)
    cluster.network.partition([])
    cluster.advance(5000)
    cluster.network.mute = R0 // it receives everything, but its replies are lost
    expect(ask(cluster, "write", "a", "x")).toBe(1)
    expect(cluster.seen.executions).toEqual([expect.not.stringContaining(R0)])
  })

  it("ends undecided if no other replica has it, and a later retry finds its result", () => {
    const cluster = notes({ limits: { deadlineMs: 3000 } })
    turnTo(cluster, R0)
    cluster.network.mute = R0
    const call = cluster.call("write", "a", "x")
    cluster.network.cut.add(R0)
    cluster.network.partition([])
    cluster.advance(4000)
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    cluster.network.mute = undefined
    cluster.network.cut.clear()
    const again = cluster.retry(call)
    cluster.advance(1000)
    expect(value(again)).toBe(1)
    expect(ask(cluster, "write", "a", "y")).toBe(2)
  })
})

describe("a replica that was absent for longer than records are retained", () => {
  const far = { checkpointEveryBatches: 10, checkpointEveryBytes: 1000 }

  it("fetches everything from its peers if its checkpoint is damaged, as the journal alone is not enough", () => {
    const cluster = baskets(far)
    for (let i = 0; i < 40; i++) ask(cluster, "add", "shared", 1)
    cluster.node(R2).disk.checkpoints = new Checkpoints()
    cluster.restart(R2)
    cluster.advance(5000)
    expect(states(cluster).size).toBe(1)
    turnTo(cluster, R2)
    expect(ask(cluster, "get", "shared")).toBe(40)
  })

  it("catches up by fetching only the rows that differ, and keeps its own writes", () => {
    const cluster = baskets(far)
    for (let i = 0; i < 30; i++) cluster.call("add", `before-${i}`, i)
    turnTo(cluster, R2)
    for (let i = 0; i < 15; i++) ask(cluster, "add", "shared", 1)
    cluster.renewClient()
    turnTo(cluster, R0)
    for (let i = 0; i < 40; i++) ask(cluster, "add", "shared", 10)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "get", "shared")).toBe(415)
    const rows = cluster.seen.requests.flatMap((request) => (request._tag === "Pieces" ? request.wanted : []))
    expect(rows.length).toBeGreaterThan(0)
    expect(rows.length).toBeLessThan(10)
  })

  it("keeps writes that exist only in its journal if its checkpoint is lost", () => {
    const cluster = baskets(far)
    turnTo(cluster, R2)
    cluster.network.partition([])
    for (let i = 0; i < 25; i++) ask(cluster, "add", "a", 1)
    turnTo(cluster, R2)
    for (let i = 0; i < 3; i++) ask(cluster, "add", "a", 100)
    cluster.node(R2).disk.checkpoints = new Checkpoints()
    cluster.restart(R2)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "get", "a")).toBe(325)
  })

  it("starts from its peers' rows if its disk is lost", () => {
    const cluster = baskets(far)
    turnTo(cluster, R0)
    cluster.network.partition([])
    for (let i = 0; i < 40; i++) ask(cluster, "add", `a${i % 7}`, 1)
    cluster.node(R2).lose()
    heal(cluster)
    expect(cluster.replica(R2).status.actors).toBe(7)
    expect(states(cluster).size).toBe(1)
  })
})

describe("a group under lastWriteWins()", () => {
  it("reports a value lost to a concurrent write once", () => {
    const cluster = notes()
    turnTo(cluster, R1)
    ask(cluster, "write", "a", "first")
    cluster.renewClient()
    turnTo(cluster, R2)
    ask(cluster, "write", "a", "second")
    heal(cluster)
    const texts = cluster.seen.events.filter(
      ({ event }) => event.event === "overwritten" && event.field === "text",
    )
    expect(texts).toEqual([
      {
        from: R1,
        event: { event: "overwritten", type: "Note", key: "a", field: "text", value: "first", by: R2 },
      },
    ])
  })

  it("does not report a value replaced by a causally later write", () => {
    const cluster = notes()
    ask(cluster, "write", "a", "first")
    cluster.renewClient()
    turnTo(cluster, R2)
    ask(cluster, "write", "a", "second")
    heal(cluster)
    expect(cluster.seen.events).toEqual([])
  })

  it("applies and reports a write from a clock that is a day ahead, and lets others overwrite it", () => {
    const cluster = notes()
    cluster.node(R0).clockAheadMs = 86_400_000
    turnTo(cluster, R0)
    cluster.network.partition([])
    ask(cluster, "write", "a", "of tomorrow")
    expect(states(cluster).size).toBe(1)
    expect(cluster.seen.events.map(({ from, event }) => [from, event.event])).toEqual([
      [R1, "clock-ahead"],
      [R2, "clock-ahead"],
    ])
    turnTo(cluster, R1)
    ask(cluster, "write", "a", "of today")
    heal(cluster)
    expect(ask(cluster, "get", "a")).toBe("of today")
  })

  it.each(["running", "restarted"])("uses a corrected clock for stamps immediately (%s)", (how) => {
    const cluster = notes()
    cluster.node(R0).clockAheadMs = 86_400_000
    turnTo(cluster, R0)
    ask(cluster, "write", "a", "of tomorrow")
    cluster.node(R0).clockAheadMs = 0
    if (how === "restarted") cluster.restart(R0)
    ask(cluster, "write", "b", "earlier")
    cluster.renewClient()
    turnTo(cluster, R1)
    ask(cluster, "write", "b", "later")
    heal(cluster)
    expect([ask(cluster, "get", "a"), ask(cluster, "get", "b")]).toEqual(["of tomorrow", "later"])
  })
})

describe("given corrupt data, a replica", () => {
  it("counts malformed messages and ignores them", () => {
    const cluster = notes()
    const before = cluster.seen.peerMessages.at(-1)?.bytes ?? new Uint8Array()
    for (const bytes of [Buffer.of(0x4d, 9), before.subarray(0, 5)])
      for (const from of [R1, "no replica"]) cluster.tell(R0, { _tag: "Peer", from, bytes })
    cluster.tell(R0, { _tag: "Message", bytes: Buffer.of(1, 2, 3) })
    expect(cluster.replica(R0).status.malformed).toBe(5)
    expect(ask(cluster, "write", "a", "x")).toBe(1)
  })

  it.each([
    { where: "its peers have every write", cut: false, does: "Rejoin" },
    { where: "it may hold the only copy of a write", cut: true, does: "Halt" },
  ])("emits $does for a damaged row if $where", ({ cut, does }) => {
    const cluster = notes({ checkpointEveryBatches: 2 })
    turnTo(cluster, R1)
    if (!cut) cluster.network.partition([])
    for (let i = 0; i < 6; i++) ask(cluster, "write", `a${i}`, "x")
    cluster.restart(R1)
    cluster.advance(500)
    cluster.node(R1).disk.checkpoints.read = () => Buffer.of(1)
    cluster.call("write", "a0", "y")
    cluster.advance(1000)
    expect(cluster.seen.halts).toMatchObject([{ replica: R1, does, report: { reason: "store-damaged" } }])
  })
})
