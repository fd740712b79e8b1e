import { Overloaded, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import { CLIENT } from "../../harness/network.ts"
import { ask, baskets, heal, turnTo } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

describe("a command that was sent more than once", () => {
  it("is never executed once one copy of it was refused", () => {
    const cluster = baskets()
    turnTo(cluster, R1)
    ask(cluster, "add", "a", 1)
    cluster.renewClient(cluster.client.protocol.session)
    cluster.network.partition([[CLIENT, R2], [R0], [R1]])
    cluster.advance(500)
    const refused = cluster.call("add", "a", 10)
    cluster.advance(1050) // later copies still wait for the session's writes
    expect(refused.error).toBeInstanceOf(Overloaded)
    heal(cluster)
    expect(ask(cluster, "get", "a")).toBe(1)
  })

  it("succeeds at a restarted replica, although a reply to the earlier copy arrives again", () => {
    const cluster = baskets()
    turnTo(cluster, R0)
    heal(cluster)
    value(cluster.call("get", "a"))
    cluster.restart(R0)
    cluster.advance(2000)
    cluster.node(R0).disk.isStuck = true
    const before = cluster.seen.sent.length
    const call = cluster.call("add", "a", 10)
    cluster.advance(100)
    cluster.network.toClient.push(...cluster.seen.sent.slice(before))
    cluster.run()
    cluster.node(R0).disk.isStuck = false
    cluster.advance(500)
    expect(value(call)).toBe(10)
  })

  it("stays undecided while a restarted replica misses a peer, says so, and holds up no other call", () => {
    const cluster = baskets({ limits: { deadlineMs: 3000, windowMax: 1 } })
    turnTo(cluster, R0)
    cluster.node(R0).disk.isStuck = true
    const call = cluster.call("add", "a", 10)
    cluster.restart(R0)
    cluster.node(R0).disk.isStuck = false
    cluster.advance(3500)
    const retried = cluster.retry(call)
    cluster.advance(500)
    expect(ask(cluster, "add", "a", 1)).toBe(1)
    cluster.advance(1000)
    expect(retried.error?.message).toMatch(
      /has not heard from every peer that may have one\. The command may/,
    )
    heal(cluster)
    const last = cluster.retry(retried)
    cluster.advance(1000)
    expect(value(last)).toBe(11)
  })

  it("is acknowledged by another replica only once it is on that replica's disk, and enters the session token", () => {
    const cluster = baskets()
    turnTo(cluster, R0)
    cluster.network.partition([[CLIENT, R0, R1], [R2]])
    const before = cluster.client.protocol.session
    cluster.network.mute = R0
    cluster.node(R1).disk.isStuck = true
    const call = cluster.call("add", "a", 1)
    cluster.advance(2000)
    cluster.node(R1).disk.isStuck = false
    cluster.advance(500)
    expect(value(call)).toBe(1)
    expect(cluster.client.protocol.session).not.toEqual(before)
  })
})
