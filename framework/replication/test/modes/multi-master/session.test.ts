import { NoQuorum, Overloaded, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { CLIENT } from "../../harness/network.ts"
import { notes } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

/** Isolates every replica. The client reaches only `name`. */
function aloneAt(cluster: Cluster, name: ReplicaId): void {
  cluster.network.partition([
    [CLIENT, name],
    ...cluster.names.filter((other) => other !== name).map((one) => [one]),
  ])
}

/** Returns the client's current session token. */
function session({ client }: Cluster): Uint8Array {
  return client.protocol.session ?? new Uint8Array()
}

/** Polls the reachable replicas and returns those that may be missing writes of the session. */
function behind(cluster: Cluster): ReadonlyArray<ReplicaId> | undefined {
  cluster.client.step({ _tag: "Compare", nowMs: cluster.nowMs })
  cluster.advance(100)
  return cluster.client.protocol.behind?.(session(cluster))
}

describe("a caller's session", () => {
  it("reads its own writes at another replica, which waits until it has them", () => {
    const cluster = notes()
    aloneAt(cluster, R1)
    cluster.call("write", "a", "x")
    cluster.advance(1000)
    cluster.renewClient(session(cluster))
    aloneAt(cluster, R2)
    const refused = cluster.call("get", "a")
    cluster.advance(2000)
    expect(refused.error).toBeInstanceOf(Overloaded)
    const read = cluster.call("get", "a")
    cluster.network.partition([])
    cluster.advance(1000)
    expect(value(read)).toBe("x")
  })

  it("drops writes that every replica has lost, even if the refusal arrives after the deadline", () => {
    const lost = notes()
    lost.call("write", "a", "x")
    lost.advance(1000)
    const cluster = notes({ limits: { deadlineMs: 500 } })
    cluster.renewClient(session(lost))
    const late = cluster.call("get", "b")
    cluster.advance(2000)
    expect(late.error).toBeInstanceOf(NoQuorum)
    const write = cluster.call("write", "b", "y")
    cluster.advance(400)
    expect([write.settled, write.error]).toEqual([1, undefined])
  })

  it("has converged once every replica has persisted its writes", () => {
    const cluster = notes()
    aloneAt(cluster, R0)
    cluster.call("write", "a", "x")
    cluster.advance(1000)
    expect(behind(cluster)).toEqual([R1, R2])
    cluster.network.partition([])
    cluster.advance(2000)
    expect(behind(cluster)).toEqual([])
  })
})
