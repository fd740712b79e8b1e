import type { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import type { Call } from "../../harness/call.ts"
import type { Ask } from "../../harness/network.ts"
import { LinkedGroups, SEMI_SYNCHRONOUS, SYNCHRONOUS } from "./linked-groups.ts"

/** A group in which each execution on the actor `slow` blocks its process for `blockMs`. */
function groupWithLongCalls({ blockMs = 2000, cpuShare = 1, mode = SYNCHRONOUS } = {}) {
  const { near } = new LinkedGroups({ mode })
  const [execute, blocked, cpuMs] = [near.execute.bind(near), new Map<ReplicaId, () => void>(), new Map()]
  const untilMs = new Map<ReplicaId, number>()
  const counts = { executions: 0 }
  const waiting: Array<Ask> = []
  near.execute = (node, output) => {
    if (!output.execution.actors.some(({ key }) => key === "slow")) return execute(node, output)
    counts.executions++
    blocked.set(node.name, () => execute(node, output))
    untilMs.set(node.name, near.nowMs + blockMs)
  }
  const awake = () => near.names.filter((name) => !blocked.has(name))
  // Requests wait for a blocked process, as they do in its socket.
  near.ask = ((ask) => () => {
    const [request] = near.network.toReplica
    if (request !== undefined && blocked.has(request.to)) waiting.push(...near.network.toReplica.splice(0, 1))
    else ask()
  })(near.ask.bind(near))
  for (const node of near.nodes.values()) {
    const [read, hear, sync] = [node.read.bind(node), node.hear.bind(node), node.sync.bind(node)]
    const unlessBlocked = (act: () => void) => () => (blocked.has(node.name) ? undefined : act())
    Object.assign(node, { read: unlessBlocked(read), hear: unlessBlocked(hear), sync: unlessBlocked(sync) })
    for (const name of ["isBusy", "isBehind"])
      Object.defineProperty(node, name, {
        get: () => !blocked.has(node.name) && Reflect.get(Object.getPrototypeOf(node), name, node),
      })
  }
  const wake = (name: ReplicaId, end: () => void): void => {
    blocked.delete(name)
    cpuMs.set(name, (cpuMs.get(name) ?? 0) + blockMs * cpuShare)
    end()
    near.node(name).hear()
    near.network.toReplica.push(...waiting.splice(0))
    while (near.network.toReplica.length > 0) near.ask()
  }
  const advance = (ms: number): void => {
    for (const endMs = near.nowMs + ms; near.nowMs < endMs; near.run()) {
      near.tick(50)
      for (const [name, end] of blocked) if (near.nowMs >= (untilMs.get(name) ?? 0)) wake(name, end)
      for (const name of awake()) near.step(name, { _tag: "Tick", cpuMs: cpuMs.get(name) ?? 0 })
    }
  }
  advance(100)
  /** Cuts off the primary, and returns how long the others take to replace it. */
  const failoverMs = (): number => {
    const [primary, fromMs] = [near.leader, near.nowMs]
    near.network.cut.add(primary)
    while (near.primary === primary) advance(50)
    return near.nowMs - fromMs
  }
  return { near, advance, execute, counts, failoverMs, failovers: () => (near.term()?.term ?? 0) - 1 }
}

describe("a call that outlasts the lease", () => {
  it.each([
    { what: "computes", options: {}, failoversMax: 3 },
    { what: "computes for many leases", options: { blockMs: 12_000 }, failoversMax: 3 },
    { what: "computes with semi-synchronous backups", options: { mode: SEMI_SYNCHRONOUS }, failoversMax: 3 },
    { what: "blocks without computing", options: { cpuShare: 0 }, failoversMax: 6 },
  ])("is executed once as a timer that $what", ({ options, failoversMax }) => {
    const { near, advance, failovers, execute } = groupWithLongCalls(options)
    near.do("a", { send: [{ note: "closed" }], to: "slow", options: { after: 100 } })
    advance(45_000)
    expect(failovers()).toBeLessThanOrEqual(failoversMax)
    near.execute = execute
    expect(near.texts("slow")).toEqual(["closed"])
  })

  it("is answered as a query, and its duplicates do not run meanwhile", () => {
    const { near, advance, failovers, counts } = groupWithLongCalls()
    const read = near.call("read", "slow")
    advance(20_000)
    expect(read.outcome?._tag).toBe("Returned")
    expect(failovers()).toBeLessThanOrEqual(3)
    expect(counts.executions).toBe(failovers() + 1)
  })

  it("is executed as a command whose caller retries", () => {
    const { near, advance, failovers } = groupWithLongCalls()
    let call: Call = near.call("run", "slow", [{ note: "done" }])
    for (let round = 0; round < 6; round++) {
      advance(5000)
      if (call.error !== undefined) call = near.retry(call)
    }
    expect(call.outcome?._tag).toBe("Returned")
    expect(failovers()).toBeLessThanOrEqual(3)
  })
})

describe("a failover", () => {
  it("waits for the longer lease after a long call", () => {
    const { near, advance, failoverMs } = groupWithLongCalls({ blockMs: 700 })
    near.do("slow", { note: "done" })
    advance(1000)
    expect(failoverMs()).toBeGreaterThan(2000)
  })

  it("takes one lease again ten minutes after the last long call", () => {
    const { near, advance, failoverMs } = groupWithLongCalls({ blockMs: 700 })
    near.do("slow", { note: "done" })
    advance(1000)
    near.nowMs += 600_000
    advance(3000)
    expect(failoverMs()).toBeLessThanOrEqual(1100)
  })

  it("takes one lease after a single pause, even one within a call", () => {
    const { near, advance, failoverMs } = groupWithLongCalls({ blockMs: 700, cpuShare: 0 })
    near.do("slow", { note: "done" })
    advance(1000)
    expect(failoverMs()).toBeLessThanOrEqual(1100)
  })
})
