import { type ActorContext, Command, dependency, provide, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { createTestContext } from "@lockstep/testing"
import { describe, expect, it } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "crash" })

@Replicated({ name: "Loan", version: 1, mode, messaging: true })
class Loan {
  @Command()
  lend(amount: bigint, context: ActorContext<{ amount: bigint }>): void {
    context.send(Loan, "bank").remind(amount)
    context.send(Loan, context.key, { after: "1 hour", every: "1 day", name: "remind" }).remind(amount)
    context.emit({ amount })
  }

  @Command()
  remind(_amount: bigint): void {}

  @Command()
  repay(context: ActorContext): void {
    context.cancel("remind")
    context.delete()
  }
}

describe("a test context", () => {
  it("records messages, timers, events, cancellations and deletion", () => {
    const context = createTestContext<{ amount: bigint }>({ key: "ada", now: new Date(1000) })
    new Loan().lend(5n, context)
    const timer = { dueMs: 3_601_000, everyMs: 86_400_000, name: "remind" }
    expect(context.sent).toStrictEqual([
      { type: "Loan", key: "bank", method: "remind", args: [5n] },
      { type: "Loan", key: "ada", method: "remind", args: [5n], ...timer },
    ])
    expect(context).toMatchObject({ events: [{ amount: 5n }], cancelled: [], isDeleted: false })
    new Loan().repay(context)
    expect(context).toMatchObject({ events: [{ amount: 5n }], cancelled: ["remind"], isDeleted: true })
  })

  it("records log lines", () => {
    const context = createTestContext()
    context.log.warn("late", { days: 2n })
    expect(context.logs).toEqual([{ level: "warn", message: "late", fields: { days: "2" } }])
  })

  it("refuses what production refuses", () => {
    const context = createTestContext()
    expect(() => context.emit(() => 1)).toThrow(/context\.emit\(\)/)
    expect(() => context.send(Loan, "")).toThrow(/actor key/)
    expect(context.events).toEqual([])
  })

  it("has the given identity, a clock that stands still, and repeatable random values", () => {
    const given = { key: "k", now: 7, caller: "c", callerName: "web", id: "one", missed: 2 }
    const context = createTestContext(given)
    expect(context).toMatchObject(given)
    context.advance("2 seconds")
    expect(context.now).toBe(2007)
    const uuid = context.uuid()
    expect(createTestContext(given).uuid()).toBe(uuid)
    expect([context.uuid(), createTestContext({ id: "two" }).uuid()]).not.toContain(uuid)
    expect(() => context.advance(-1)).toThrow(/needs a duration/)
    expect(() => createTestContext({ now: new Date("never") })).toThrow(/valid Date/)
  })

  it("injects the provided values, and never creates a real one", () => {
    const Pool = dependency("pool", () => "real")
    expect(createTestContext({ dependencies: [provide(Pool, "fake")] }).inject(Pool)).toBe("fake")
    expect(() => createTestContext().inject(Pool)).toThrow(/pool has no value.*createTestContext/)
  })
})

it("executes code with the context's time and a seeded Math.random, and refuses what a replica refuses", () => {
  const read = (): ReadonlyArray<number> =>
    createTestContext({ now: 5 }).execute(() => [Date.now(), Math.random()])
  expect(read()).toEqual([5, read()[1]])
  expect(() => createTestContext().execute(() => crypto.randomUUID())).toThrow("called crypto.randomUUID")
})
