import { ByteReader, OutcomeUnknown, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { VersionVector } from "../../../src/crdt/version.ts"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { ask, baskets, heal, states, turnTo } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

/** Retains few records for absent peers. */
const FORGETFUL = { checkpointEveryBatches: 10, checkpointEveryBytes: 1000 }

/** Writes enough to another actor that an absent replica must catch up from a checkpoint. */
function writeMuch(cluster: Cluster): void {
  for (let i = 0; i < 40; i++) ask(cluster, "add", "another", 1)
}

/** Counts the writers in the client's session token. */
function writers({ client }: Cluster): number {
  const told = client.protocol.session ?? new Uint8Array(1)
  return VersionVector.decode(new ByteReader(told)).entries().length
}

describe("anomalies reported in other systems:", () => {
  it("a removal that reached two of three replicas survives repair by either of them (scylladb 15243)", () => {
    const cluster = baskets(FORGETFUL)
    ask(cluster, "put", "a", "book")
    heal(cluster)
    cluster.network.cut.add(R2)
    turnTo(cluster, R0)
    cluster.network.partition([])
    ask(cluster, "take", "a", "book")
    writeMuch(cluster)
    cluster.stop(R0) // the replica that removed it is down
    cluster.network.cut.clear()
    cluster.advance(3000, [R1, R2])
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "list", "a")).toEqual([])
  })

  it("an old addition that arrives after its removal changes nothing (scylladb 23712)", () => {
    const cluster = baskets()
    turnTo(cluster, R0)
    cluster.network.partition([])
    const before = cluster.seen.peerMessages.length
    ask(cluster, "put", "a", "book")
    const late = cluster.seen.peerMessages.slice(before)
    ask(cluster, "take", "a", "book")
    heal(cluster)
    for (const { from, to, bytes } of late) cluster.tell(to, { _tag: "Peer", from, bytes })
    heal(cluster)
    expect(states(cluster).size).toBe(1)
    expect(ask(cluster, "list", "a")).toEqual([])
  })

  it("a long-absent replica does not resurrect a removed value (Ditto)", () => {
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

  it("writes reach a third replica through a peer's checkpoint while their writer is down (akka-projection 1069)", () => {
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

  it("increments count even if earlier ones were lost in a crash (scylladb 2169)", () => {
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
    expect(value(again)).toBe(5) // no replica recorded it, so it is executed now
  })

  it("increments retried after timeouts count once (scylladb 4265)", () => {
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

  it("version vectors do not grow with restarts if all replicas confirm that nothing was lost (actor-ts 955)", () => {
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

  it("while a replica is unreachable, version vectors grow only with restarts followed by a write (actor-ts 955)", () => {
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
