import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import { Table } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { EntryBudget } from "../../../src/modes/state-machine/entry-budget.ts"
import { stateMachine } from "../../../src/index.ts"
import { Cluster } from "../../harness/cluster.ts"

const MIB = 1024 * 1024
const mode = stateMachine({ faults: 0, faultModel: "crash" })
const LINE = "x".repeat(60_000)

@Replicated({ name: "Job", version: 1, mode, messaging: true })
class Job {
  lines = new Table<number, string>()

  /** Writes about 2 MiB. */
  @Command()
  fill(): void {
    for (let i = 0; i < 35; i++) this.lines.set(i, LINE)
  }

  @Command()
  spread(count: number, afterMs: number, context: ActorContext): void {
    for (let i = 0; i < count; i++)
      context.send(Job, `j${i}`, afterMs > 0 ? { after: afterMs } : undefined).fill()
  }

  /** Passes a chain through these actors in turns. */
  @Command()
  chain(keys: ReadonlyArray<string>, left: number, context: ActorContext): void {
    if (left > 0) context.send(Job, keys[left % keys.length] ?? "").chain(keys, left - 1)
  }

  @Command()
  gather(count: number, context: ActorContext): void {
    for (let i = 0; i < count; i++) context.send(Job, `j${i}`).chain(["sum"], 1)
  }
}

/** Returns the number of messages that each entry has executed, from `start` on until none is left. */
function messagesPerEntry(start: (cluster: Cluster) => void): ReadonlyArray<number> {
  const counts: Array<number> = []
  const cluster = new Cluster(mode, { actors: [Job] })
  const [node] = cluster.nodes.values()
  const executed = () => node?.protocol?.status.messaging?.().executed ?? 0
  const step = node?.step.bind(node)
  if (node === undefined || step === undefined) throw new Error("the cluster has no replica")
  node.step = (input) => {
    if (input._tag !== "Entries") return step(input)
    return input.entries.flatMap((entry) => {
      const [before, outputs] = [executed(), step({ _tag: "Entries", entries: [entry] })]
      if (executed() > before) counts.push(executed() - before)
      return outputs
    })
  }
  start(cluster)
  cluster.advance(3000)
  return counts
}

function budgetOf(pageBytes: () => number, sentBytes: () => number): EntryBudget {
  const pages = {
    get writtenBytes() {
      return pageBytes()
    },
  }
  const outbox = {
    get sentBytes() {
      return sentBytes()
    },
  }
  return new EntryBudget({ actors: { changedBytes: 0, pages }, messaging: { outbox } })
}

describe("the budget of an entry", () => {
  it("ends its messages at 16 MiB of pages, and later entries execute the rest", () => {
    expect(messagesPerEntry((cluster) => cluster.call("spread", "a", 10, 0))).toEqual([8, 2])
  })

  it("ends its timers there too", () => {
    expect(messagesPerEntry((cluster) => cluster.call("spread", "a", 10, 1000))).toEqual([8, 2])
  })

  it("leaves half to the callers, and lets each stage make one call", () => {
    let bytes = 5
    const budget = budgetOf(
      () => bytes,
      () => bytes,
    )
    budget.beginEntry(6)
    bytes += 4 * MIB
    expect([budget.allows("timers", 1), budget.allows("commands", 1)]).toEqual([false, true])
    bytes += 4 * MIB
    expect([0, 1].map((count) => budget.allows("messages", count))).toEqual([true, false])
  })

  it("is only that of a batch's own pages under earlier rules", () => {
    let bytes = 0
    const budget = budgetOf(
      () => bytes,
      () => 9 * bytes,
    )
    budget.beginEntry(5)
    bytes += 100 * MIB
    expect([budget.allows("timers", 1), budget.allows("commands", 0)]).toEqual([true, true])
    bytes += 32 * MIB - 1
    expect(budget.allows("commands", 1)).toBe(true)
    bytes++
    expect([budget.allows("commands", 2), budget.allows("messages", 1)]).toEqual([false, true])
  })
})

describe("a chain of messages", () => {
  it.each([1, 3])(
    "goes round %i actors only once in each entry, so that callers get their turns",
    (length) => {
      const keys = Array.from({ length }, (_, i) => `k${i}`)
      expect(messagesPerEntry((cluster) => cluster.call("chain", "a", keys, 4 * length))).toEqual(
        Array(4).fill(length),
      )
    },
  )

  it("needs no further entry where many messages reach one handler", () => {
    expect(messagesPerEntry((cluster) => cluster.call("gather", "a", 20))).toEqual([40])
  })
})
