import { Command, Query, Replicated } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { LWWRegister, ORMap, PNCounter } from "@lockstep/replication"
import { expect, it } from "vitest"
import { ask, baskets, heal, merging, states, turnTo } from "./harness.ts"

const [R0, R1] = ["r0", "r1"].map(ReplicaId) as [ReplicaId, ReplicaId]

@Replicated({ name: "Shelf", version: 1, mode: merging })
class Shelf {
  readonly stock = new ORMap<string, PNCounter>(() => new PNCounter())
  readonly label = new LWWRegister<string>()

  @Command()
  add(name: string, amount: number): void {
    this.stock.at(name).add(amount)
  }

  @Command()
  remove(name: string): void {
    this.stock.remove(name)
  }

  @Command()
  name(label: string): void {
    this.label.set(label)
  }

  @Query()
  get(): ReadonlyArray<unknown> {
    return [this.stock.at("tea").value, this.label.value]
  }
}

it.each([
  { member: "remove", argument: "tea", expected: [11, "old"] }, // it saw only part of the sum
  { member: "name", argument: "new", expected: [11, "new"] },
])(
  "replicas converge after $member on a restored disk that is missing compacted records",
  ({ member, argument, expected }) => {
    const cluster = baskets({ actors: [Shelf] })
    turnTo(cluster, R0)
    cluster.network.partition([])
    ask(cluster, "add", "a", "tea", 1)
    const backup = cluster.node(R1).disk.copy()
    ask(cluster, "add", "a", "tea", 10)
    ask(cluster, "name", "a", "old")
    ask(cluster, "add", "a", "rye", 1)
    cluster.renewClient()
    cluster.node(R1).disk = backup
    cluster.restart(R1)
    turnTo(cluster, R1)
    ask(cluster, member, "a", argument)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "get", "a")).toEqual(expected)
  },
)
