import { OutcomeUnknown, Overloaded, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import { ask, baskets, heal, states, turnTo } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

it("takes a new writer id on an older disk, even if peers hold the lost records only in memory", () => {
  const cluster = baskets()
  turnTo(cluster, R0)
  cluster.network.partition([])
  ask(cluster, "add", "a", 1)
  const backup = cluster.node(R0).disk.copy()
  for (const peer of [R1, R2]) cluster.node(peer).disk.isStuck = true
  cluster.call("add", "a", 10)
  cluster.node(R0).disk = backup
  cluster.restart(R0)
  cluster.renewClient()
  cluster.advance(500)
  turnTo(cluster, R0)
  ask(cluster, "add", "a", 100)
  for (const peer of [R1, R2]) cluster.node(peer).disk.isStuck = false
  heal(cluster)
  expect(states(cluster).size).toBe(1)
  expect(ask(cluster, "get", "a")).toBe(111)
})

it("does not delay writes for peers that have been silent since startup", () => {
  const cluster = baskets()
  turnTo(cluster, R0)
  ask(cluster, "add", "a", 1)
  cluster.restart(R0)
  ask(cluster, "get", "a")
  expect(value(cluster.call("add", "a", 1))).toBe(2)
})

it("does not confuse a new write with a lost one of the same number that only a session remembers", () => {
  const cluster = baskets()
  turnTo(cluster, R0)
  ask(cluster, "add", "a", 1)
  const backup = cluster.node(R0).disk.copy()
  ask(cluster, "add", "a", 10)
  const { session = Buffer.of() } = cluster.client.protocol
  cluster.stop(R0)
  cluster.node(R0).disk = backup
  heal(cluster)
  cluster.renewClient()
  turnTo(cluster, R0)
  ask(cluster, "add", "a", 100)
  heal(cluster)
  cluster.renewClient(session)
  const read = cluster.call("get", "a")
  cluster.advance(2000)
  expect(read.error).toBeInstanceOf(Overloaded)
  expect(cluster.client.protocol.behind?.(session)).toEqual([R0, R1, R2])
  expect(ask(cluster, "get", "a")).toBe(101) // every replica has reported the write as lost
})

it.each([3, 40])("serves a session that is %i restarts old", (restarts) => {
  const cluster = baskets({ checkpointEveryBatches: 2 })
  turnTo(cluster, R0)
  cluster.network.partition([])
  ask(cluster, "add", "a", 1)
  const { session } = cluster.client.protocol
  for (let i = 0; i < restarts; i++) {
    cluster.restart(R0)
    ask(cluster, "add", "a", 1)
  }
  expect(cluster.client.protocol.session?.length).toBe(session?.length)
  cluster.renewClient(session)
  expect(ask(cluster, "get", "a")).toBe(1 + restarts)
})

it("decides a retry even if a peer holds a record whose causal dependency is lost", () => {
  const cluster = baskets()
  turnTo(cluster, R0)
  ask(cluster, "add", "a", 1)
  const backup = cluster.node(R0).disk.copy()
  ask(cluster, "add", "a", 10)
  cluster.network.partition([])
  cluster.renewClient()
  cluster.network.isSlow = (to) => to !== R0
  cluster.call("add", "a", 100) // peers get this record but not the previous one
  cluster.network.isSlow = () => false
  cluster.node(R0).disk.isStuck = true
  const lost = cluster.call("add", "a", 1000)
  cluster.stop(R0)
  cluster.node(R0).disk = backup
  heal(cluster)
  expect(lost.error).toBeInstanceOf(OutcomeUnknown)
  cluster.call("get", "a") // the client learns which writes are lost
  cluster.advance(2000)
  const again = cluster.retry(lost)
  cluster.advance(2000)
  expect(value(again)).toBe(1001)
  expect(states(cluster).size).toBe(1)
})
