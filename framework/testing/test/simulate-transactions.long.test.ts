import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { simulate, type SimulateOptions } from "@lockstep/testing"
import { describe, expect, it } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "test/Fees", version: 1, mode })
class Fees {
  collected = 0

  @Command({ allow: ["*:test/Account"] })
  collect(amount: number): void {
    this.collected += amount
  }
}

@Replicated({ name: "test/Mailer", version: 1, mode, messaging: true })
class Mailer {
  sent: Array<string> = []

  @Command()
  queue(context: ActorContext): number {
    context.send(Mailer, context.key).deliver(context.uuid())
    return this.sent.length
  }

  @Command()
  deliver(id: string): void {
    this.sent.push(id)
  }
}

@Replicated({ name: "test/Account", version: 1, mode, onError: "keep" })
class Account {
  balance = 20
  overdrafts = 0

  @Command()
  add(amount: number): number {
    if (this.balance + amount >= 0) return (this.balance += amount)
    throw new ActorError("Overdrawn", { overdrafts: ++this.overdrafts })
  }

  @Query()
  read(): ReadonlyArray<number> {
    return [this.balance, this.overdrafts]
  }

  @Command({ transaction: "group" })
  payNext(amount: number, context: ActorContext): number {
    context.call(Account, nextKeyOf(context)).add(amount)
    return this.add(-amount)
  }

  @Query({ transaction: "group" })
  readWithNext(context: ActorContext): ReadonlyArray<number> {
    return [...this.read(), ...context.call(Account, nextKeyOf(context)).read()]
  }

  @Command({ transaction: "group" })
  payFees(amounts: ReadonlyArray<number>, context: ActorContext): void {
    for (const amount of amounts) context.call(Fees, "all").collect(amount)
  }

  @Command({ transaction: "group" })
  payAtRandom(context: ActorContext): number {
    return this.payNext(Math.ceil(5 * context.random()), context)
  }

  @Command({ transaction: "group" })
  notify(context: ActorContext): number {
    return context.call(Mailer, "m").queue()
  }

  @Command({ transaction: "group" })
  payItself(context: ActorContext): void {
    context.call(Account, context.key).add(1)
  }
}

function nextKeyOf({ key }: ActorContext): string {
  return key === "a" ? "b" : "a"
}

type Commands = SimulateOptions<Account>["commands"]

const commands: Commands = [
  (account, random) => account.add(random.integer(-30, 20)),
  (account, random) => account.payNext(random.integer(1, 30)),
  (account) => account.readWithNext(),
]
const seeds = 3

describe("simulate() with transactions", { timeout: 120_000 }, () => {
  it("finds one order for the calls to all actors", () => {
    const totals = simulate(Account, { commands, seeds })
    expect(totals.checked["linearizability"]).toBeGreaterThan(100)
    expect(totals.outOfSteps).toBe(0)
  })

  it("checks only the order of the log if a transaction draws random numbers", () => {
    const totals = simulate(Account, { commands: [...commands, (account) => account.payAtRandom()], seeds })
    expect(totals.checked["linearizability"]).toBe(0)
    expect(totals.checked["order"]).toBeGreaterThan(100)
  })

  it("checks the invariants of a callee, but only when the transaction has ended", () => {
    const classes = [
      { actorClass: Fees, invariants: { "no debt": (fees: Fees) => fees.collected >= 0 } },
    ] as const
    const run = (amounts: ReadonlyArray<number>): unknown =>
      simulate(Account, { commands: [(account) => account.payFees(amounts)], classes, seeds: 1 })
    expect(() => run([-1, 1])).not.toThrow()
    expect(() => run([1, -2])).toThrow(/Fees: no debt.*collect\(-2\), sent by test\/Account/s)
  })

  it("delivers the messages of a callee, although its caller has no messaging", () => {
    const options = { commands: [(account) => account.notify()] satisfies Commands, seeds: 1 }
    const invariants = { "sends nothing": ({ sent }: Mailer) => sent.length === 0 }
    expect(simulate(Account, { ...options, classes: [Mailer] }).answered).toBeGreaterThan(20)
    expect(() => simulate(Account, { ...options, classes: [{ actorClass: Mailer, invariants }] })).toThrow(
      /sends nothing/,
    )
  })

  it("names a class that is missing from the options", () => {
    expect(() => simulate(Account, { commands: [(account) => account.payFees([1])], seeds: 1 })).toThrow(
      /List the class test\/Fees/,
    )
  })

  it("fails at a call that the replicas refuse, and shows the calls that have led to it", () => {
    const mixed: Commands = [...commands, (account) => account.payItself()]
    expect(() => simulate(Account, { commands: mixed, seeds: 1 })).toThrow(
      /no command is rejected.*already running.*payItself\(\) → threw InvalidArgument\n[^\n]*state of actor/s,
    )
  })
})
