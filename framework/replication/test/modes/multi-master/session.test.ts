import { Overloaded, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { CLIENT } from "../../harness/network.ts"
import { notes } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

/** Every replica is alone, and the client reaches this one. */
function aloneAt(cluster: Cluster, name: ReplicaId): void {
  cluster.network.partition([
    [CLIENT, name],
    ...cluster.names.filter((other) => other !== name).map((one) => [one]),
  ])
}

/** What the caller was told so far. */
function session({ client }: Cluster): Uint8Array {
  return client.protocol.session ?? new Uint8Array()
}

/** Who has not all of that yet, as all replicas that can be reached say. */
function behind(cluster: Cluster): ReadonlyArray<ReplicaId> | undefined {
  cluster.client.step({ _tag: "Compare", nowMs: cluster.nowMs })
  cluster.advance(100)
  return cluster.client.protocol.behind?.(session(cluster))
}

describe("a caller's session", () => {
  it("shows its writes at another replica, which waits until it has them", () => {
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

  it("has converged once every replica has it on its disk", () => {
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
