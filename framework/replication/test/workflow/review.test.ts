import { digest } from "@lockstep/core"
import { decodeMessagingEntry, TransactionalOutbox } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { FlowWorld } from "./flow-world.ts"
import { type Body, type FlowOptions, near } from "./flow.ts"

const sleeper: Body = function* (context) {
  yield* context.sleep("30 days")
}
const greeter: Body = function* (context) {
  yield* near(context).note("welcome")
  yield* context.sleep("30 days")
}

function deployed(main: Body, options?: FlowOptions): FlowWorld {
  const world = new FlowWorld({ main }, options)
  world.deploy({ main }, options)
  return world
}

/** Leaves the review to the entries of calls. */
function dropTicks({ near: group }: FlowWorld): void {
  const carryOut = group.carryOut.bind(group)
  group.carryOut = (node, output) => {
    const isTick = output._tag === "Append" && decodeMessagingEntry(output.bytes)?._tag === "Tick"
    if (!isTick) carryOut(node, output)
  }
}

describe("after a deployment", () => {
  it("every sleeping run that differs is suspended without a call, and the next build resumes it", () => {
    const world = deployed(sleeper)
    world.near.limit({ perEntry: 3 })
    const ids = Array.from({ length: 10 }, (_, i) => world.start("main", `key ${i}`))
    world.deploy({ main: greeter })
    world.advance(1000)
    expect(world.near.outbox.runs.suspendedCount).toBe(10)
    world.deploy({ main: sleeper })
    world.advance(1000)
    expect(ids.map((id) => world.row(id).state)).toEqual(ids.map(() => "running"))
  })

  it("an entry checks a limited portion, and a replica that restarts meanwhile checks the same runs", () => {
    const world = deployed(sleeper)
    const { near: group } = world
    group.limit({ perEntry: 1 })
    for (let i = 0; i < 40; i++) world.start("main", `key ${i}`)
    dropTicks(world)
    world.deploy({ main: greeter, other: sleeper })
    for (let i = 0; i < 15; i++) world.start("other", `new ${i}`)
    expect(group.outbox.runs.suspendedCount).toBeGreaterThan(5)
    expect(group.outbox.runs.suspendedCount).toBeLessThan(20)
    world.expectAgreement()
    for (let i = 0; i < 60; i++) world.call("set", "filler", i)
    expect(group.outbox.runs.suspendedCount).toBe(40)
  })

  it("an entry checks fewer runs if their arguments are large", () => {
    const world = deployed(sleeper)
    for (let i = 0; i < 8; i++) world.start("main", `key ${i}`, "x".repeat(140_000))
    dropTicks(world)
    world.deploy({ main: greeter })
    const before = world.near.outbox.runs.suspendedCount
    world.call("set", "filler", 1)
    expect(world.near.outbox.runs.suspendedCount - before).toBe(2)
  })

  it("a run that matches keeps its row, and the log comes to rest", () => {
    const world = deployed(sleeper)
    const id = world.start()
    const before = world.row(id)
    world.deploy({ main: sleeper })
    world.advance(1000)
    const { length } = world.near.log.entries
    world.advance(120_000, 10_000)
    expect([world.row(id), world.near.log.entries.length]).toEqual([before, length])
  })

  it("a run that is newer than the code is suspended, although its history matches", () => {
    const world = deployed(sleeper, { version: 2 })
    const id = world.start()
    world.deploy({ main: sleeper })
    expect(world.status(id).mismatch).toBe(
      "the run has version 2, but the code has only version 1 of Flow/go",
    )
    world.deploy({ main: sleeper }, { version: 3 })
    expect(world.status(id).state).toBe("running")
  })

  it("the reason names the exception that keeps the code from a step", () => {
    const world = deployed(greeter)
    const id = world.start()
    world.deploy({ main: () => JSON.parse("") })
    expect(world.status(id).mismatch).toMatch(
      /begins nothing there. The code threw SyntaxError: Unexpected end/,
    )
  })
})

describe("a waiting condition", () => {
  const waitingFor = (expected: string): Body =>
    function* (context, self) {
      return yield* context.until(() => self.value === expected, "5 seconds")
    }

  it.each(["deployment", "resume"])("is evaluated with the corrected code after a %s", (cause) => {
    const world =
      cause === "resume" ? new FlowWorld({ main: waitingFor("payed") }) : deployed(waitingFor("payed"))
    const [paid, unpaid] = [world.start(), world.start("main", "b")]
    world.call("set", "a", "paid")
    if (cause === "resume") world.restart({ main: waitingFor("paid") })
    else world.deploy({ main: waitingFor("paid") })
    world.advance(1000)
    const before = world.row(unpaid)
    world.act("resume", unpaid, ...(cause === "resume" ? [paid] : []))
    expect(world.result(paid)).toBe(true)
    expect(world.row(unpaid)).toBe(before)
  })

  it("that is true when its run resumes beats a timeout that has passed meanwhile", () => {
    const world = deployed(waitingFor("paid"))
    const [paid, unpaid] = [world.start(), world.start("main", "b")]
    world.deploy({ main: greeter })
    world.advance(6000, 1000)
    world.call("set", "a", "paid")
    world.deploy({ main: waitingFor("paid") })
    world.advance(1000)
    expect([world.result(paid), world.status(unpaid).error?.code]).toEqual([true, "TimedOut"])
  })
})

it("a restored log reviews its open runs again, although its build is the same", () => {
  const world = deployed(sleeper)
  const run = world.row(world.start())
  const { address, definitions } = world.near.outbox
  const outboxIn = (logId: string): TransactionalOutbox =>
    new TransactionalOutbox({
      ...address,
      partitions: 1,
      quorum: 2,
      logId,
      definitions,
      activeBuild: () => digest("build"),
    })
  const original = outboxIn("log")
  original.review.noteStart(run.token)
  original.runs.set(run)
  const rows = original.takeChanges()
  const isDueIn = (logId: string): boolean => {
    const copy = outboxIn(logId)
    for (const row of rows) copy.load(row.key, row.encode())
    return copy.dueMs === 0
  }
  expect([isDueIn("log"), isDueIn("restored")]).toEqual([false, true])
})

describe("a workflow that the code has lost", () => {
  const quick: Body = function* (context) {
    yield* context.sleep(1)
    return "receipt"
  }

  it("has suspended runs, and readable results", () => {
    const world = deployed(quick)
    const ended = world.start()
    world.advance(1000)
    world.deploy({ sleeper })
    const open = world.start("sleeper")
    world.deploy({}, { hasNoWorkflow: true })
    expect(world.result(ended)).toBe("receipt")
    expect(world.status(open)).toMatchObject({
      state: "suspended",
      mismatch: "the code has no workflow Flow/go",
    })
  })

  it.each([
    { semantics: 4, readers: ["ada", "ben"] },
    { semantics: 3, readers: ["ada"] },
  ])("shows a run of rules $semantics only to $readers", ({ semantics, readers }) => {
    const world = new FlowWorld({ main: quick }, { allow: ["ada", "ben"] })
    const { near: group } = world
    for (const node of group.nodes.values()) node.options = { ...node.options, callers: "named" }
    world.useRules(semantics)
    const callAs = (name: string): void => group.renewClient(undefined, clientIdOf(name))
    callAs("ada")
    const id = world.start()
    world.advance(1000)
    world.useRules(4)
    world.restart({}, { hasNoWorkflow: true })
    const allowed = ["ada", "ben", "eve"].filter((name) => {
      callAs(name)
      try {
        return world.result(id) === "receipt"
      } catch (cause) {
        if (/allow|only the caller/.test(String(cause))) return false
        throw cause
      }
    })
    expect(allowed).toEqual(readers)
  })
})

let clientCount = 0
const clientIdOf = (name: string): string => `${name}--c${clientCount++}`
