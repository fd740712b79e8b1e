import { ByteReader, OutcomeUnknown, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { VersionVector } from "../../../src/crdt/version.ts"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { ask, baskets, heal, states, turnTo } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

/** Little stays in memory for peers that are away. */
const FORGETFUL = { checkpointEveryBatches: 10, checkpointEveryBytes: 1000 }

/** So much is written elsewhere that whoever is away can only catch up by rows. */
function writeMuch(cluster: Cluster): void {
  for (let i = 0; i < 40; i++) ask(cluster, "add", "another", 1)
}

/** Names in what a client was told last. */
function writers({ client }: Cluster): number {
  const told = client.protocol.session ?? new Uint8Array(1)
  return VersionVector.decode(new ByteReader(told)).entries().length
}

describe("what has happened to others", () => {
  it("a removal that reached two of three stays, whoever repairs the third (scylladb 15243)", () => {
    const cluster = baskets(FORGETFUL)
    ask(cluster, "put", "a", "book")
    heal(cluster)
    cluster.network.cut.add(R2)
    turnTo(cluster, R0)
    cluster.network.partition([])
    ask(cluster, "take", "a", "book")
    writeMuch(cluster)
    cluster.stop(R0) // who removed it is not there to say so
    cluster.network.cut.clear()
    cluster.advance(3000, [R1, R2])
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "list", "a")).toEqual([])
  })

  it("an old addition that arrives behind its removal changes nothing (scylladb 23712)", () => {
    const cluster = baskets()
    turnTo(cluster, R0)
    cluster.network.partition([])
    const before = cluster.seen.told.length
    ask(cluster, "put", "a", "book")
    const late = cluster.seen.told.slice(before)
    ask(cluster, "take", "a", "book")
    heal(cluster)
    for (const { from, to, bytes } of late) cluster.tell(to, { _tag: "Peer", from, bytes })
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "list", "a")).toEqual([])
  })

  it("what was removed does not come back with a replica that was away for very long (Ditto)", () => {
    const cluster = baskets(FORGETFUL)
    for (const item of ["book", "lamp"]) ask(cluster, "put", "a", item)
    heal(cluster)
    cluster.stop(R2)
    ask(cluster, "take", "a", "book")
    writeMuch(cluster)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    turnTo(cluster, R2)
    expect(ask(cluster, "list", "a")).toEqual(["lamp"])
  })

  it("writes reach a third replica through one that has them from a checkpoint, while their writer is down (akka-projection 1069)", () => {
    const cluster = baskets({ checkpointEveryBatches: 1000, checkpointEveryBytes: 4000 })
    turnTo(cluster, R0)
    while (cluster.replica(R0).status.durable < 200) cluster.call("add", "a", 1)
    cluster.advance(100)
    cluster.network.partition([[R0, R1], [R2]])
    cluster.advance(3000)
    cluster.stop(R0)
    cluster.network.partition([])
    cluster.advance(3000, [R1, R2])
    expect(states(cluster).size).toBe(1)
  })

  it("increments count although those before them were lost with a crash (scylladb 2169)", () => {
    const cluster = baskets()
    turnTo(cluster, R1)
    cluster.network.partition([])
    ask(cluster, "add", "a", 1)
    cluster.node(R1).disk.isStuck = true
    const lost = cluster.call("add", "a", 1)
    cluster.node(R1).disk.isStuck = false
    cluster.stop(R1)
    heal(cluster)
    expect(lost.error).toBeInstanceOf(OutcomeUnknown)
    for (let i = 0; i < 3; i++) ask(cluster, "add", "a", 1)
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "get", "a")).toBe(4)
    const again = cluster.retry(lost)
    cluster.advance(1000)
    expect(value(again)).toBe(5) // nobody has recorded it, so it is executed now
  })

  it("increments that are retried after timeouts count once (scylladb 4265)", () => {
    const cluster = baskets({ limits: { deadlineMs: 1000 } })
    turnTo(cluster, R0)
    for (let i = 0; i < 20; i++) {
      cluster.network.mute = R0
      const call = cluster.call("add", "a", 1)
      cluster.advance(1500)
      expect(call.error).toBeInstanceOf(OutcomeUnknown)
      cluster.network.mute = undefined
      const again = cluster.retry(call)
      cluster.advance(500)
      expect(value(again)).toBe(i + 1)
    }
    heal(cluster)
    expect(ask(cluster, "get", "a")).toBe(20)
  })

  it("vectors do not grow with restarts, where all replicas can say that nothing was lost (actor-ts 955)", () => {
    const cluster = baskets({ checkpointEveryBatches: 50 })
    turnTo(cluster, R1)
    cluster.network.partition([])
    for (let i = 0; i < 500; i++) {
      cluster.restart(R1)
      cluster.advance(50)
      cluster.call("add", "a", 1)
    }
    heal(cluster)
    expect(ask(cluster, "get", "a")).toBe(500)
    expect(writers(cluster)).toBeLessThanOrEqual(3)
  })

  it("while a replica is away, vectors grow only with the restarts after which something is written (actor-ts 955)", () => {
    const cluster = baskets()
    turnTo(cluster, R1)
    ask(cluster, "add", "a", 1)
    for (let i = 1; i <= 500; i++) {
      cluster.restart(R1)
      cluster.advance(50)
      if (i % 100 === 0) ask(cluster, "add", "a", 1)
    }
    heal(cluster)
    expect(ask(cluster, "get", "a")).toBe(6)
    expect(writers(cluster)).toBe(6)
  })
})
