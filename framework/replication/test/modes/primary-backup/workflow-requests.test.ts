import {
  Command,
  parseRunId,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { runStatusOf } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import { mode } from "../../messaging/agent.ts"
import { World } from "../../messaging/world.ts"
import { LinkedGroups, SYNCHRONOUS } from "./linked-groups.ts"

const STORE = { name: "Store", version: 1, mode: SYNCHRONOUS, group: "store", messaging: true } as const

@Replicated({ ...STORE, onError: "rollback" })
class Store {
  count = 0

  @Command()
  add(amount: number): number {
    this.count += amount
    if (amount < 0) throw new ActorError("Negative", { amount })
    return this.count
  }

  @Query()
  read(): number {
    return this.count
  }
}

/** The store's next build, which its group does not run. */
@Replicated(STORE)
class NextStore {
  @Command()
  clear(): void {}
}

type Request = readonly [method: "add" | "read" | "clear", amount?: number, idempotencyKey?: string]

@Replicated({ name: "Flow", version: 1, mode, group: "near", messaging: true })
class Flow {
  /** Returns the result or the error's code of each request. */
  @Workflow()
  *ask(requests: ReadonlyArray<Request>, context: WorkflowContext): Steps<Array<unknown>> {
    const answers: Array<unknown> = []
    for (const [method, amount = 0, idempotencyKey] of requests) {
      const store = context.actor(Store, "s", idempotencyKey === undefined ? {} : { idempotencyKey })
      try {
        if (method === "clear") yield* context.actor(NextStore, "s").clear()
        else answers.push(yield* method === "add" ? store.add(amount) : store.read())
      } catch (error) {
        answers.push(error instanceof ActorError ? error.code : "not an ActorError")
      }
    }
    return answers
  }

  /** A child's requests have one hop behind them. */
  @Workflow()
  *delegate(requests: ReadonlyArray<Request>, context: WorkflowContext): Steps<Array<unknown>> {
    return yield* context.actor(Flow, "child").ask(requests)
  }
}

/** Links a state machine group that has the workflows with a primary-backup group. */
function linkStore({ isAsync = false, isEnabled = true } = {}) {
  const [machines, primaries] = [new World(Flow), new LinkedGroups({ near: Store, isAsync })]
  const [flows, store] = [machines.near, primaries.near]
  flows.change({ _tag: "Link", links: [{ group: store.name, partitions: 1, quorum: 1, classes: [] }] })
  store.change({ _tag: "Link", links: [{ group: flows.name, partitions: 1, quorum: 2, classes: [] }] })
  if (isEnabled) store.change({ _tag: "EnableWorkflows" })
  const network = { losesReplies: false }
  const deliver = (): void => {
    do {
      for (const { replica, bytes } of machines.inFlight.splice(0))
        for (const node of store.nodes.values())
          node.step({ _tag: "Channel", from: flows.membership, replica, bytes })
      for (const { replica, bytes } of primaries.inFlight.splice(0))
        for (const node of network.losesReplies ? [] : flows.nodes.values())
          node.step({ _tag: "Channel", from: store.membership, replica, bytes })
      for (const group of [flows, store]) group.run()
    } while (machines.inFlight.length + primaries.inFlight.length > 0)
  }
  const advance = (ms: number): void => {
    for (let left = ms; left > 0; left -= SYNCHRONOUS.tickMs) {
      flows.nowMs += SYNCHRONOUS.tickMs
      for (const node of flows.nodes.values()) node.step({ _tag: "Tick" })
      store.advance(SYNCHRONOUS.tickMs)
      deliver()
    }
  }
  const start = (workflow: string, ...args: ReadonlyArray<unknown>) => {
    const token = parseRunId(value(flows.call(workflow, "f", ...args)))?.token ?? ""
    advance(500)
    return () => {
      const run = flows.outbox.runs.get(token)
      return run && runStatusOf(run, flows.name)
    }
  }
  return { flows, store, network, advance, start }
}

describe("a primary that a workflow calls", () => {
  it.each([false, true])("answers commands, queries, errors and repeated keys (async: %s)", (isAsync) => {
    const { store, start } = linkStore({ isAsync })
    const run = start("ask", [["add", 1], ["add", -7], ["add", 2, "k"], ["add", 2, "k"], ["clear"], ["read"]])
    expect(run()?.result).toEqual([1, "Negative", 3, 3, "UnknownMethod", 3])
    expect([store.outboxOf().deadLetterCount, store.digests.size]).toEqual([0, 1])
  })

  it("executes a request once, although it fails before its reply arrives", () => {
    const { store, network, advance, start } = linkStore()
    network.losesReplies = true
    const run = start("ask", [["add", 1], ["read"]])
    expect([store.handled.length, run()?.state]).toEqual([1, "running"])
    const old = store.leader
    store.stop(old)
    network.losesReplies = false
    advance(8000)
    expect(store.leader).not.toBe(old)
    expect(run()?.result).toEqual([1, 1])
  })

  it.each([
    ["refuses a probe only after a slow handler has replied", 1],
    ["refuses the probe of a reply that a reset has given up", "ReplyLost"],
  ])("%s", (_, answer) => {
    const { flows, store, network, advance, start } = linkStore({ isAsync: true })
    if (answer === 1) store.slow.add("s")
    else network.losesReplies = true
    const run = start("ask", [["add", 1]])
    const { address: from, outbound } = store.outboxOf()
    const to = outbound.get(flows.outbox.address)?.last
    if (to !== undefined)
      flows.change({ _tag: "Reset", from, expected: flows.outbox.inbound.cursorOf(from), to })
    flows.change({ _tag: "Probe", group: store.name, tokens: [parseRunId(run()?.id)?.token ?? ""] })
    network.losesReplies = false
    advance(500)
    store.finish()
    advance(5000)
    expect([run()?.result, store.outboxOf().deadLetterCount]).toEqual([[answer], 0])
  })

  it("executes no request until an operator enables workflows", () => {
    const { store, advance, start } = linkStore({ isEnabled: false })
    const run = start("ask", [["add", 1]])
    expect([store.handled, run()?.state]).toEqual([[], "running"])
    store.change({ _tag: "EnableWorkflows" })
    advance(5000)
    expect(run()?.result).toEqual([1])
  })

  it("returns the limit of hops as an error", () => {
    const { store, start } = linkStore()
    store.limit({ hops: 1 })
    expect(start("delegate", [["add", 1]])()?.result).toEqual(["TooManyHops"])
  })
})
