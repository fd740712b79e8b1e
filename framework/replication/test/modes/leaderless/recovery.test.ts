import { NoQuorum, OutcomeUnknown, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { Quorums, Register, Tallies } from "./harness.ts"

describe("a replica with a lost disk", () => {
  /** Two owners have a write. One of them is down, and the other has lost its disk. */
  function lost(options: { readonly acceptsDataLoss?: boolean } = {}) {
    const group = new Quorums(Register)
    const [holder, empty, stale] = group.of("a")
    group.stop(stale)
    group.asks("write", "a", "x")
    group.stop(holder)
    group.restart(stale)
    group.replaceDisk(empty, options)
    return { group, holder, empty }
  }

  it("never counts in a quorum while it waits, and names the replica it waits for", () => {
    const { group, holder, empty } = lost()
    group.advance(70_000)
    expect(group.replica(empty).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringContaining(holder),
    })
    expect(group.ended(group.call("get", "a")).error).toBeInstanceOf(NoQuorum)
    group.heal()
    group.stop(holder)
    expect(group.asks("get", "a")).toBe("x")
  })

  it("rejects a proposed write, so that the actor does not stay locked", () => {
    const group = new Quorums(Register, { r: 1 })
    const [, empty, away] = group.of("a")
    group.stop(away)
    group.replaceDisk(empty)
    group.advance(1000)
    group.call("write", "a", "x")
    group.advance(200)
    expect(group.sent("Rejected")).not.toEqual([])
    const read = group.call("get", "a")
    group.advance(200)
    expect(read.settled).toBe(1)
  })

  it("serves without the write if the operator accepts the loss", () => {
    const { group } = lost({ acceptsDataLoss: true })
    expect(group.asks("get", "a")).toBe("")
  })

  it("recovers at once if all peers are empty too", () => {
    const group = new Quorums(Register)
    for (const name of group.names) group.replaceDisk(name)
    group.advance(100)
    expect(group.names.map((name) => group.replica(name).status.caughtUp)).toEqual([true, true, true])
  })

  it.each([
    { w: 2, caughtUp: false },
    { w: 3, caughtUp: true },
  ])("recovers beside a second empty folder only if a write is on more disks: w = $w", ({ w, caughtUp }) => {
    const group = new Quorums(Register, { r: 2, w })
    const [first, second] = group.of("a")
    group.asks("write", "a", "x")
    for (const name of [first, second]) group.stop(name)
    for (const name of [first, second]) group.replaceDisk(name, { diskLoss: "absent" })
    group.advance(20_000)
    expect([group.replica(first).status, group.replica(second).status]).toMatchObject([
      { caughtUp },
      { caughtUp },
    ])
  })

  it("does not wait for a dead voter that it is to replace", () => {
    const [group, standby] = [new Quorums(Register), ReplicaId("r3")]
    group.stop(ReplicaId("r0"))
    group.restart(standby)
    group.replaceDisk(standby)
    group.advance(1000, [...group.names, standby])
    expect(group.replica(standby).status.caughtUp).toBe(true)
  })

  it("is not counted for a confirmation that it sent before the loss", () => {
    const group = new Quorums(Register)
    const [coordinator, witness, third] = group.of("a")
    group.network.isLost = (to) =>
      to === third || (to === coordinator && group.replica(witness).status.actors > 0)
    const call = group.call("write", "a", "x")
    if (group.replica(witness).status.actors === 0) group.advance(50)
    const [late] = group.sent("Written")
    group.lose(["Write"])
    group.replaceDisk(witness)
    group.advance(150)
    expect(group.replica(witness).status).toMatchObject({ caughtUp: true, actors: 0 })
    group.tell(coordinator, { _tag: "Peer", from: witness, bytes: late ?? Buffer.of() })
    expect([group.replica(coordinator).status.actors, call.settled]).toEqual([1, 0])
    group.lose([])
    expect(group.ended(call).error).toBeUndefined()
  })
})

describe("a removed replica that alone has a write", () => {
  it.each([
    { until: "it is back", text: "x" },
    { until: "it is started empty", text: "" },
  ])("is waited for until $until", ({ text }) => {
    const group = new Quorums(Register, { replicas: 2, n: 1, r: 1, w: 1 })
    const [removed] = group.of("a")
    group.asks("write", "a", "x")
    group.stop(removed)
    group.change(group.names.filter((name) => name !== removed))
    group.advance(70_000)
    expect(group.ended(group.call("get", "a")).error).toBeInstanceOf(NoQuorum)
    expect(group.replica(group.of("a")[0]).status.waits).toContain(removed)
    if (text === "") group.replaceDisk(removed)
    else group.restart(removed)
    expect(group.asks("get", "a")).toBe(text)
  })
})

it("does not acknowledge a repeated removal that is on too few disks", () => {
  const group = new Quorums(Tallies, { r: 1, w: 3 })
  group.asks("add", "a", "token")
  group.stop(group.of("a")[2])
  for (let i = 0; i < 2; i++)
    expect(group.ended(group.call("remove", "a", "token")).error).toBeInstanceOf(OutcomeUnknown)
})

it("moves callers away from a full disk, until it works again", () => {
  const group = new Quorums(Register, { r: 3, w: 1 })
  const [first, second] = group.of("a")
  group.node(first).disk.isStuck = true
  group.tell(first, { _tag: "JournalFailed", error: "ENOSPC" })
  group.asks("write", "a", "x")
  expect(group.seen.executions).toEqual([expect.stringContaining(second)])
  expect(group.replica(first).status.caughtUp).toBe(false)
  group.node(first).disk.isStuck = false
  group.tell(first, { _tag: "JournalResumed" })
  group.advance(1000)
  expect([group.replica(first).status.caughtUp, group.states()]).toEqual([true, 1])
})

it("waits for a slow owner's probe reply rather than relying on a witness whose disk is full", () => {
  const group = new Quorums(Register, { r: 1 })
  const [, full, slow] = group.of("a")
  group.node(full).disk.isStuck = true
  group.tell(full, { _tag: "JournalFailed", error: "ENOSPC" })
  group.advance(3000)
  group.network.isSlow = (to) => to === slow
  const write = group.call("write", "a", "x")
  group.advance(200)
  group.network.isSlow = () => false
  group.network.toReplica.push(...group.network.slow)
  group.advance(300)
  expect([write.settled, write.error]).toEqual([1, undefined])
})

it("reports a clock that is a day ahead, and overwrites its write after the correction", () => {
  const group = new Quorums(Register)
  const [first] = group.of("a")
  group.node(first).clockAheadMs = 86_400_000
  group.asks("write", "a", "early")
  group.advance(2000)
  expect(group.replica(first).status).toMatchObject({
    caughtUp: false,
    waits: expect.stringContaining("clock"),
  })
  group.node(first).clockAheadMs = 0
  group.advance(2000)
  group.asks("write", "a", "later")
  expect([group.replica(first).status.caughtUp, group.asks("get", "a")]).toEqual([true, "later"])
})
