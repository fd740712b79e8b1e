import { Command, Query, Replicated } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { ORMap, PNCounter } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"
import { CLIENT } from "../../harness/network.ts"
import { ask, heal, merging, states, turnTo } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

let answer = Promise.withResolvers<void>()

@Replicated({ name: "Shelf", version: 1, mode: merging })
class Shelf {
  readonly stock = new ORMap<string, PNCounter>(() => new PNCounter())

  @Command()
  add(amount: number): void {
    this.stock.at("tea").add(amount)
  }

  /** Awaits an external call before it completes. */
  @Command()
  async clear(): Promise<void> {
    this.stock.remove("tea")
    await answer.promise
  }

  @Query()
  get(): number {
    return this.stock.at("tea").value
  }
}

it("a slow command removes only what it saw when it started, whether or not a replica has compacted later writes", async () => {
  answer = Promise.withResolvers()
  const cluster = new Cluster(merging, { actors: [Shelf] })
  cluster.client.reads = "eventual"
  cluster.advance(100)
  turnTo(cluster, R1)
  cluster.network.partition([])
  ask(cluster, "add", "a", 1)
  turnTo(cluster, R0)
  cluster.network.partition([])
  cluster.advance(2000)
  cluster.call("clear", "a")
  cluster.advance(10)
  turnTo(cluster, R1)
  cluster.network.partition([])
  ask(cluster, "add", "a", 1)
  cluster.advance(3000)
  cluster.network.partition([
    [CLIENT, R1],
    [R0, R2],
  ])
  for (let i = 0; i < 3; i++) ask(cluster, "add", "a", 1)
  answer.resolve()
  await new Promise(setImmediate) // lets the executor resume
  cluster.advance(2000)
  heal(cluster)
  expect(states(cluster).size).toBe(1)
  expect(ask(cluster, "get", "a")).toBe(4)
})
