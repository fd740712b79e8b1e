import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { CLIENT } from "../../harness/network.ts"
import { baskets } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

/** Each replica has a server of its own name. They answer in the order of their names. */
function callerAt(server: string): Cluster {
  const cluster = baskets()
  for (const name of cluster.names) cluster.network.servers.set(name, name)
  cluster.network.servers.set(CLIENT, server)
  return cluster
}

/** Sends a command every 200 ms. Yields who executed the last one. */
function work(cluster: Cluster, ms = 200): string | undefined {
  for (let left = ms; left > 0; left -= 200) {
    const call = cluster.call("add", "k", 1)
    cluster.advance(200)
    value(call)
  }
  return cluster.seen.executions.at(-1)?.split(":")[0]
}

describe("the nearest replica", () => {
  it("is the one at the caller's server, whoever answers first: a cut leaves nothing in doubt", () => {
    const cluster = callerAt(R2)
    expect(value(cluster.call("add", "k", 1))).toBe(1)
    cluster.network.partition([[R0], [R1], [R2, CLIENT]])
    expect(work(cluster)).toBe(R2)
  })

  it("is that one after a pause, too", () => {
    const cluster = callerAt(R2)
    work(cluster)
    cluster.advance(5000)
    expect(work(cluster)).toBe(R2)
  })

  it("is that one from the next call on, where it answers late", () => {
    const cluster = callerAt(R2)
    cluster.network.isSlow = (to) => to === R2
    expect(work(cluster)).toBe(R0)
    cluster.network.isSlow = () => false
    cluster.deliver()
    expect(work(cluster)).toBe(R2)
  })

  it("is another one while that is down, and that one again for a caller who never pauses", () => {
    const cluster = callerAt(R2)
    work(cluster)
    cluster.stop(R2)
    expect(work(cluster, 4000)).toBe(R0)
    cluster.start(R2)
    expect(work(cluster, 4000)).toBe(R2)
  })

  it("follows a caller to another server", () => {
    const cluster = callerAt(R2)
    work(cluster)
    cluster.network.servers.set(CLIENT, R1)
    expect(work(cluster, 4000)).toBe(R1)
  })

  it("is the first that answers where the caller's server has none, which is waited for once", () => {
    const cluster = callerAt("elsewhere")
    expect(work(cluster)).toBe(R0)
    cluster.advance(5000)
    expect(value(cluster.call("add", "k", 1))).toBe(2)
  })
})
