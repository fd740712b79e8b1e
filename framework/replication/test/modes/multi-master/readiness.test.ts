import { Epoch, Overloaded, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { ask, baskets, heal, states, turnTo } from "./harness.ts"

const [R0, R1, R2, R3] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2"), ReplicaId("r3")]

describe("a replica that lost its disk", () => {
  it("stays not ready while a voter is silent, and names that voter", () => {
    const cluster = withLostDisk()
    cluster.advance(40_000)
    expect(cluster.replica(R0).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringContaining("from r2."),
    })
    heal(cluster)
    turnTo(cluster, R0)
    expect(ask(cluster, "get", "a")).toBe(7)
  })

  it("serves without the silent voter's writes if the operator accepts data loss", () => {
    const cluster = withLostDisk({ acceptsDataLoss: true })
    cluster.advance(4000)
    cluster.renewClient()
    turnTo(cluster, R0)
    expect(ask(cluster, "get", "a")).toBe(0)
  })

  it("recovers once the silent voter is removed, and sessions continue", () => {
    const cluster = withLostDisk()
    changeVoters(cluster, [R0, R1])
    cluster.advance(500)
    expect(cluster.replica(R0).status.caughtUp).toBe(true)
    const refused = cluster.call("get", "a")
    cluster.advance(2000)
    expect(refused.error).toBeInstanceOf(Overloaded)
    expect(ask(cluster, "add", "a", 1)).toBe(1)
  })
})

describe("two empty folders beside a site that has missed a write", () => {
  it.each([
    { until: "one has its disk back", isRemounted: true, count: 7 },
    { until: "one accepts the loss", isRemounted: false, count: 0 },
  ])("wait until $until", ({ isRemounted, count }) => {
    const cluster = baskets()
    cluster.stop(R2)
    ask(cluster, "add", "a", 7)
    const { disk } = cluster.node(R0)
    for (const name of [R0, R1]) {
      cluster.node(name).lose()
      cluster.node(name).options = { disk: "lost", diskLoss: "absent" }
    }
    for (const name of cluster.names) cluster.restart(name)
    cluster.advance(40_000)
    const waiting = { caughtUp: false, waits: expect.stringContaining("from r0.") }
    expect(cluster.replica(R1).status).toMatchObject(waiting)
    const accepted = { options: { disk: "lost", acceptsDataLoss: true } }
    Object.assign(cluster.node(R0), isRemounted ? { disk, options: {} } : accepted)
    cluster.start(R0)
    cluster.advance(3000)
    expect(cluster.names.map((name) => cluster.replica(name).status.caughtUp)).toEqual([true, true, true])
    cluster.renewClient()
    turnTo(cluster, R1)
    expect(ask(cluster, "get", "a")).toBe(count)
  })
})

describe("clients switch replicas without an error or a delay", () => {
  it.each([
    { _tag: "JournalFailed", error: "ENOSPC" },
    { _tag: "Leave" },
    { _tag: "Roster", roster: { epoch: Epoch(2), voters: [R1, R2], standbys: [] } },
  ] as const)("after $_tag", (input) => {
    const cluster = baskets()
    ask(cluster, "add", "a", 1)
    expect(cluster.replica(R0).status.mayLeave).toBe(false) // otherwise the shell would never send `Leave`
    cluster.tell(R0, input)
    expect(value(cluster.call("add", "a", 1))).toBe(2)
    expect(cluster.seen.executions.map((execution) => execution.slice(0, 2))).toEqual([R0, R1])
  })
})

describe("a replica that is stopping", () => {
  it("waits for a slow peer to store its writes", () => {
    const cluster = baskets()
    cluster.network.isLost = (to) => to === R1 || to === R2
    ask(cluster, "add", "a", 1)
    cluster.tell(R0, { _tag: "Leave" })
    cluster.advance(1500)
    expect(cluster.replica(R0).status.mayLeave).toBe(false)
    heal(cluster)
    expect(cluster.replica(R0).status.mayLeave).toBe(true)
  })

  it("does not wait for the writes that its peers make meanwhile", () => {
    const cluster = baskets()
    ask(cluster, "add", "a", 1)
    cluster.tell(R0, { _tag: "Leave" })
    cluster.advance(100)
    expect(value(cluster.call("add", "a", 1))).toBe(2)
    expect(cluster.replica(R0).status.mayLeave).toBe(true)
  })
})

it("reports a journal failure as the reason for not being ready, and catches up afterwards", () => {
  const cluster = baskets()
  cluster.tell(R0, { _tag: "JournalFailed", error: "ENOSPC" })
  ask(cluster, "add", "a", 1)
  expect(cluster.replica(R0).status).toMatchObject({
    caughtUp: false,
    waits: expect.stringContaining("ENOSPC"),
  })
  cluster.tell(R0, { _tag: "JournalResumed" })
  turnTo(cluster, R0)
  expect(ask(cluster, "get", "a")).toBe(1)
})

it("drains a backlog that is larger than its causal buffer", () => {
  const cluster = baskets()
  cluster.node(R2).options = { bufferedRecordsMax: 4 }
  cluster.start(R2)
  cluster.network.isLost = (to) => to === R2
  ask(cluster, "add", "a", 1)
  cluster.network.isLost = () => false
  for (let i = 0; i < 20; i++) cluster.call("add", "a", 1)
  expect(states(cluster).size).toBeGreaterThan(1)
  heal(cluster)
  expect(states(cluster).size).toBe(1)
})

it("replaces a lost site with a new one, and compacts again", () => {
  const cluster = baskets({ checkpointEveryBatches: 5 })
  const voters = [R0, R1, R3]
  const retained = (): number | undefined => cluster.replica(R0).status.spread?.().retained
  cluster.stop(R2)
  for (let i = 0; i < 20; i++) ask(cluster, "add", "a", 1)
  cluster.restart(R3)
  cluster.advance(1000, voters)
  expect(cluster.replica(R3).status).toMatchObject({ caughtUp: true, role: "unlisted" })
  expect(retained()).toBe(20)
  changeVoters(cluster, voters)
  cluster.advance(3000, voters)
  expect(retained()).toBeLessThan(5)
  for (const name of [R0, R1]) cluster.stop(name)
  const call = cluster.call("add", "a", 1)
  cluster.advance(1000, voters)
  expect(value(call)).toBe(21)
})

it("ignores records of a superseded incarnation, however late they arrive", () => {
  const cluster = baskets()
  ask(cluster, "add", "a", 1)
  const [backup, told] = [cluster.node(R0).disk.copy(), cluster.seen.peerMessages.length]
  cluster.network.isLost = () => true
  cluster.call("add", "a", 10)
  const late = cluster.seen.peerMessages.slice(told).filter(({ to }) => to === R1)
  cluster.node(R0).disk = backup
  cluster.restart(R0)
  cluster.renewClient()
  heal(cluster)
  cluster.advance(20_000)
  for (const { from, bytes } of late) cluster.tell(R1, { _tag: "Peer", from, bytes })
  expect(ask(cluster, "add", "a", 100)).toBe(101)
  expect(states(cluster).size).toBe(1)
})

it("reports every retried call of a refused batch as not executed", () => {
  const cluster = withLostDisk()
  changeVoters(cluster, [R1])
  const calls = [1, 2].map((amount) => cluster.client.issue("add", "a", amount))
  cluster.advance(500)
  cluster.network.mute = R1
  cluster.advance(31_000)
  cluster.network.mute = undefined
  for (const call of calls) expect(cluster.retry(call).error).toBeInstanceOf(Overloaded)
})

/** Only r2 has a write, and is down; r0 starts on an empty disk. */
function withLostDisk(options: { readonly acceptsDataLoss?: boolean } = {}): Cluster {
  const cluster = baskets()
  turnTo(cluster, R2)
  ask(cluster, "add", "a", 7)
  cluster.stop(R2)
  cluster.network.partition([])
  cluster.node(R0).lose()
  cluster.node(R0).options = { disk: "lost", ...options }
  cluster.start(R0)
  return cluster
}

function changeVoters(cluster: Cluster, voters: ReadonlyArray<ReplicaId>): void {
  const roster = { epoch: Epoch(2), voters, standbys: [] }
  for (const name of voters) cluster.tell(name, { _tag: "Roster", roster })
  cluster.client.step({ _tag: "Roster", roster, nowMs: cluster.nowMs })
}
