import { NoQuorum, OutcomeUnknown } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import { Quorums, Register, Tallies } from "./harness.ts"

describe("a command", () => {
  it("is acknowledged only once it is on w disks", () => {
    const group = new Quorums(Register)
    const [first, , third] = group.of("a")
    for (const name of [first, third]) group.node(name).disk.isStuck = true
    const call = group.call("write", "a", "x")
    expect(call.settled).toBe(0)
    group.node(third).disk.isStuck = false
    group.run()
    expect(call.outcome?._tag).toBe("Returned")
  })

  it("that reaches fewer than w owners reports its holders, and a retry completes it", () => {
    const group = new Quorums(Tallies, { replicas: 5, r: 1, w: 3 })
    const [first, second, third] = group.of("a")
    group.stop(third)
    const call = group.ended(group.call("add", "a", "x"))
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    expect(call.error).toMatchObject({ holders: [first, second].toSorted(), missing: [third], needed: 3 })
    expect(call.error?.message).toContain(`stored the command, ${third} did not reply`)
    group.heal()
    expect(value(group.ended(group.retry(call)))).toBe(1)
    expect(group.asks("get", "a")).toBe(1)
  })

  it("whose last attempt runs out of time names the reason why an earlier one was declined", () => {
    const group = new Quorums(Tallies)
    group.lose(["Read"])
    const call = group.call("add", "a", "x")
    group.advance(4000)
    group.lose(["Written"])
    const { error } = group.ended(call)
    expect(error).toBeInstanceOf(OutcomeUnknown)
    expect(error?.message).toMatch(/In an earlier attempt, r\d could not read the actor's state/)
  })

  it("that has waited behind a declined call names the reason", () => {
    const group = new Quorums(Tallies, { limits: { windowMax: 1 } })
    group.lose(["Read"])
    group.call("add", "a", "x")
    group.advance(1500)
    const call = group.call("add", "a", "y")
    group.advance(7000)
    group.lose(["Written"])
    expect(group.ended(call).error?.message).toMatch(
      /behind another call: r\d could not read the actor's state/,
    )
  })

  it("completes within a second when its only witness dies", () => {
    const group = new Quorums(Tallies)
    const [, second, third] = group.of("a")
    group.stop(third)
    group.advance(300)
    group.asks("get", "a")
    group.restart(third)
    group.advance(100) // the client does not know of the restart yet
    group.stop(second)
    const call = group.call("add", "a", "x")
    group.advance(1000)
    expect(value(call)).toBe(1)
  })

  it("that waits for a full window is sent after earlier queries, and before later ones", () => {
    const group = new Quorums(Tallies, { limits: { windowMax: 1, deadlineMs: 1000 } })
    group.client.issue("get", "a")
    group.client.flush()
    const earlier = group.client.issue("get", "a")
    group.tick(1)
    group.client.issue("add", "a", "x")
    group.tick(200) // the next query is too late to join the earlier query's batch
    const later = group.client.issue("get", "a")
    group.run()
    expect([value(earlier), value(later)]).toEqual([0, 1])
  })

  it("is not executed without a read quorum", () => {
    const group = new Quorums(Tallies)
    for (const name of group.of("a").slice(1)) group.stop(name)
    group.advance(2000)
    const { error } = group.ended(group.call("add", "a", "x"))
    expect(error).toBeInstanceOf(NoQuorum)
    expect(error).toMatchObject({ tookEffect: "no", missing: group.of("a").slice(1).toSorted() })
    expect(group.seen.executions).toEqual([])
  })

  it("overwrites an acknowledged write even if its coordinator missed that write and has a slow clock", () => {
    const group = new Quorums(Register)
    const [first, second] = group.of("a")
    group.node(first).clockAheadMs = 400
    group.lose(["Write"], [second])
    group.asks("write", "a", "old")
    group.stop(first)
    group.asks("write", "a", "new")
    group.heal()
    expect(group.asks("get", "a")).toBe("new")
  })

  it("is not executed by a former owner on its local state if the new owners can form a quorum", () => {
    const group = new Quorums(Tallies, { replicas: 4, r: 2, w: 3 })
    const [removed] = group.of("a")
    const voters = group.names.filter((name) => name !== removed)
    group.lose(["Heartbeat"], [removed])
    group.change(voters)
    const { executed } = group.replica(removed).status
    expect(group.asks("add", "a", "x")).toBe(1)
    expect(group.replica(removed).status.executed).toBe(executed)
  })

  it("is not coordinated by a replica whose clock is far ahead", () => {
    const group = new Quorums(Register)
    const [first, second] = group.of("a")
    group.node(first).clockAheadMs = 60_000
    group.advance(2000)
    group.asks("write", "a", "x")
    expect(group.seen.executions).toEqual([expect.stringContaining(second)])
  })

  it("sends a delta of a large actor, whose counters do not grow with their increments", () => {
    const group = new Quorums(Tallies)
    const rowBytes = () =>
      [...(group.replica(group.of("a")[1]).status.documents?.("Tallies") ?? [])][0]?.length ?? 0
    for (let i = 0; i < 100; i++) group.asks("add", "a", `name${i}`)
    const [told, before] = [group.seen.peerMessages.length, rowBytes()]
    for (let i = 0; i < 300; i++) group.asks("add", "a", "name0")
    expect(Math.max(...group.seen.peerMessages.slice(told).map(({ bytes }) => bytes.length))).toBeLessThan(
      before / 5,
    )
    expect(rowBytes()).toBeLessThan(1.1 * before)
    expect([group.asks("get", "a"), group.states()]).toEqual([400, 1])
  })
})

describe("a coordinator that dies", () => {
  it.each([
    { lost: "Read", runs: 1 },
    { lost: "Write", runs: 2 },
    { lost: "Written", runs: 1 },
  ] as const)("before a $lost message arrives neither fails nor duplicates the command", ({ lost, runs }) => {
    const group = new Quorums(Tallies)
    group.lose([lost])
    const call = group.call("add", "a", "x")
    const late = [...group.seen.peerMessages]
    group.stop(group.of("a")[0])
    group.lose([])
    expect(value(group.ended(call))).toBe(1)
    for (const { from, to, bytes } of late) group.tell(to, { _tag: "Peer", from, bytes })
    group.heal()
    expect([group.asks("get", "a"), group.states(), group.seen.executions.length]).toEqual([1, 1, runs])
  })

  it("while a witness restarts leaves the outcome unknown", () => {
    const group = new Quorums(Tallies)
    const [first, second, third] = group.of("a")
    group.lose(["Write", "Written"], [first, third])
    const call = group.call("add", "a", "x")
    group.stop(first)
    group.restart(second)
    group.heal()
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
    expect(group.asks("get", "a")).toBe(1)
  })

  it("during an asynchronous command lets the caller decide whether to run it again", () => {
    const group = new Quorums(Tallies)
    const call = group.call("linger", "a")
    group.stop(group.of("a")[0])
    expect(group.ended(call).error?.message).toContain("may have had external side effects")
    expect(group.seen.executions).toHaveLength(1)
    const again = group.retry(call)
    group.advance(200)
    for (const end of group.lingering) end()
    expect(value(group.ended(again))).toBe(1)
  })
})

describe("a witness that fails before confirming a command", () => {
  it.each([
    { lost: "Write", fate: "restart" },
    { lost: "Written", fate: "restart" },
    { lost: "Written", fate: "stop" },
  ] as const)(
    "lets the coordinator complete it, although the other witness is fenced ($lost lost, $fate)",
    ({ lost, fate }) => {
      const group = new Quorums(Tallies)
      const [first, second, third] = group.of("a")
      group.lose(["Write", "Written"], [lost === "Write" ? second : first, third])
      const call = group.call("add", "a", "x")
      group[fate](second)
      group.advance(3500)
      group.lose([])
      expect(value(group.ended(call))).toBe(1)
      group.heal()
      expect([group.asks("get", "a"), group.states(), group.seen.executions.length]).toEqual([1, 1, 1])
    },
  )
})

describe("a linearizable query", () => {
  it("returns only once the state it read is on w disks", () => {
    const group = new Quorums(Register)
    group.client.reads = "linearizable"
    group.lose(["Write"])
    const call = group.call("get", "a")
    expect(call.settled).toBe(0)
    group.lose([])
    expect(value(group.ended(call))).toBe("")
  })
})
