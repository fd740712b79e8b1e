import { Epoch, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { CausalHistory } from "../../../src/modes/multi-master/causal-history.ts"
import { ReplicaSelector } from "../../../src/modes/multi-master/replica-selector.ts"
import { value } from "../../harness/call.ts"
import type { Cluster } from "../../harness/cluster.ts"
import { CLIENT } from "../../harness/network.ts"
import { baskets } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

/** Puts each replica on a server with its own name. Replicas reply in name order. */
function callerAt(server: string): Cluster {
  const cluster = baskets()
  for (const name of cluster.names) cluster.network.servers.set(name, name)
  cluster.network.servers.set(CLIENT, server)
  return cluster
}

/** Sends a command every 200 ms. Returns the replica that executed the last one. */
function work(cluster: Cluster, ms = 200): string | undefined {
  for (let left = ms; left > 0; left -= 200) {
    const call = cluster.call("add", "k", 1)
    cluster.advance(200)
    value(call)
  }
  return cluster.seen.executions.at(-1)?.split(":")[0]
}

describe("the selected replica", () => {
  it("is on the client's server, whichever replies first, so a partition leaves no call undecided", () => {
    const cluster = callerAt(R2)
    expect(value(cluster.call("add", "k", 1))).toBe(1)
    cluster.network.partition([[R0], [R1], [R2, CLIENT]])
    expect(work(cluster)).toBe(R2)
  })

  it("is still the local one after an idle period", () => {
    const cluster = callerAt(R2)
    work(cluster)
    cluster.advance(5000)
    expect(work(cluster)).toBe(R2)
  })

  it("is the local one from the next call on if its first reply is late", () => {
    const cluster = callerAt(R2)
    cluster.network.isSlow = (to) => to === R2
    expect(work(cluster)).toBe(R0)
    cluster.network.isSlow = () => false
    cluster.deliver()
    expect(work(cluster)).toBe(R2)
  })

  it("is a remote one while the local one is down, then the local one again, even under constant load", () => {
    const cluster = callerAt(R2)
    work(cluster)
    cluster.stop(R2)
    expect(work(cluster, 4000)).toBe(R0)
    cluster.start(R2)
    expect(work(cluster, 4000)).toBe(R2)
  })

  it("follows the client to another server", () => {
    const cluster = callerAt(R2)
    work(cluster)
    cluster.network.servers.set(CLIENT, R1)
    expect(work(cluster, 4000)).toBe(R1)
  })

  it("is the local one again after a replica that visited the client's server has returned to its own", () => {
    const cluster = callerAt(R2)
    cluster.network.servers.set(R0, R2)
    expect(work(cluster)).toBe(R0)
    cluster.network.servers.set(R0, R0)
    expect(work(cluster, 7000)).toBe(R2)
  })

  it.each([R2, "elsewhere"])(
    "may restart unnoticed just before a client at %s asks for its server",
    (server) => {
      const cluster = callerAt(server)
      const selected = ReplicaId(work(cluster, 2000) ?? "")
      cluster.stop(selected)
      cluster.start(selected)
      cluster.advance(2000)
      const call = cluster.call("add", "k", 1)
      cluster.advance(500)
      expect(value(call)).toBe(11)
    },
  )

  it("is the first to reply if the client's server has none, after a single wait", () => {
    const cluster = callerAt("elsewhere")
    expect(work(cluster)).toBe(R0)
    cluster.advance(5000)
    expect(value(cluster.call("add", "k", 1))).toBe(2)
  })
})

it("selects an unavailable replica again only when it replies to Locate, so that resends cannot multiply", () => {
  const [r0, run] = [ReplicaId("r0"), "1"]
  const selector = new ReplicaSelector({ epoch: Epoch(1), voters: [r0], standbys: [] })
  const here = { _tag: "Here", run, requestId: 0, server: "", durable: new CausalHistory() } as const
  expect(selector.handleReply(r0, here, 0)).toBe(true)
  selector.handleReply(r0, { _tag: "Unavailable", run, number: 1, copy: 1 }, 1)
  expect(selector.handleReply(r0, { _tag: "Unrecorded", run, number: 2, copy: 2, isFinal: false }, 2)).toBe(
    false,
  )
  expect(selector.handleReply(r0, here, 3)).toBe(true)
})
