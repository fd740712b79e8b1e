import {
  type ActorContext,
  ActorError,
  Command,
  connect,
  crdt,
  leaderless,
  multiMaster,
  OpaqueValue,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  valueClass,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { develop } from "lockstep/develop"
import { connectDynamic } from "lockstep/dynamic"
import { createInMemoryClient, createTestContext, simulate } from "lockstep/testing"
import { describe, expect, it } from "vitest"
import { z } from "zod"

class Money {
  readonly #cents: number

  constructor(cents: number) {
    this.#cents = cents
  }

  get cents(): number {
    return this.#cents
  }
}

const values = [
  valueClass(Money, { name: "Money", encode: ({ cents }) => cents, decode: (cents) => new Money(cents) }),
]
const voted = stateMachine({ faults: 1, faultModel: "byzantine" })
const primary = primaryBackup({ replication: "synchronous" })
const toMoney = z.number().transform((cents) => new Money(cents))
const positive = z.instanceof(Money).refine(({ cents }) => cents > 0)

describe.each([
  voted,
  primary,
  multiMaster({ conflicts: crdt() }),
  leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() }),
])("$kind", (mode) => {
  @Replicated({ name: "Till", version: 1, mode, values })
  class Till {
    @Command()
    double(parts: { z: Money; a: Buffer }): { z: Money; a: Buffer } {
      if (parts.z.cents < 0) throw new ActorError("Negative", parts.z)
      return { ...parts, z: new Money(2 * parts.z.cents) }
    }

    @Query({
      args: [
        z.any().pipe(toMoney),
        z.any().pipe(positive.transform(({ cents }) => cents)),
        positive.default(new Money(0)),
      ],
      returns: positive,
    })
    sum(a: Money, b: number, c: Money): Money {
      return new Money(a.cents + b + c.cents)
    }

    @Query({ args: [positive.default(new Money(0))] })
    count(money: Money): number {
      return money.cents
    }
  }

  it("keeps order, Buffers and values for every client", { timeout: 60_000 }, async () => {
    await using group = await develop([Till])
    await using remote = await connect({ servers: group.servers })
    await using local = createInMemoryClient([Till])
    for (const till of [remote.actor(Till, "a"), local.actor(Till, "a")]) {
      const result = await till.double({ z: new Money(2), a: Buffer.from("a") })
      expect([Object.keys(result), result.z.cents, String(result.a)]).toEqual([["z", "a"], 4, "a"])
      await expect(till.double({ ...result, z: new Money(-1) })).rejects.toHaveProperty("data.cents", -1)
      expect(await Reflect.apply(till.sum, till, [1, new Money(2)])).toHaveProperty("cents", 3)
    }
    await using dynamic = await connectDynamic({ servers: group.servers })
    const { result } = await dynamic.call("Till", "a", "double", [{ z: new OpaqueValue("Money", 2) }])
    expect(result).toStrictEqual({ z: new OpaqueValue("Money", 4) })
    await expect(dynamic.call("Till", "a", "count", [new OpaqueValue("Money", -1)])).rejects.toMatchObject({
      name: "InvalidArgument",
    })
  })
})

class Holder {
  balance = new Money(0)

  @Command()
  add(money: Money): Money {
    return (this.balance = new Money(this.balance.cents + money.cents))
  }

  @Query()
  read(): { z: Money; a: number } {
    return { z: this.balance, a: this.balance.cents }
  }
}

@Replicated({ name: "Purse", version: 1, mode: voted, values, messaging: true })
class Purse extends Holder {
  @Command()
  give(money: Money, context: ActorContext<Money>): void {
    context.send(Purse, "b").add(money)
    context.emit(money)
  }

  @Workflow()
  *settle(money: Money, context: WorkflowContext): Steps<Money> {
    const fee = yield* context.run("fee", () => new Money(1))
    const sum = yield* context.actor(Purse, "b").add(money)
    return new Money(sum.cents + fee.cents)
  }
}

it("messages, events and steps hold values", async () => {
  await using client = createInMemoryClient([Purse])
  await using events = client.events(Purse)
  await events.started
  await client.actor(Purse, "a").give(new Money(5))
  expect(await events[Symbol.asyncIterator]().next()).toHaveProperty("value.event.cents", 5)
  const run = await client.actor(Purse, "a").settle(new Money(2))
  expect((await run.result()).cents).toBe(8)
})

it("a test context records values", () => {
  const context = createTestContext<Money>()
  new Purse().give(new Money(5), context)
  for (const one of [context.events[0], context.sent[0]?.args[0]]) expect(one).toHaveProperty("cents", 5)
})

it.each([voted, primary])("simulate() passes values to a $kind class", { timeout: 60_000 }, (mode) => {
  @Replicated({ name: "Simulated", version: 1, mode, values })
  class Simulated extends Holder {}
  const run = () =>
    simulate(Simulated, {
      seeds: 4,
      commands: [(one) => one.add(new Money(1)), (one) => one.read()],
      invariants: { isCounted: ({ balance }) => balance.cents >= 0 },
    })
  expect(run).not.toThrow()
})

it("simulate() passes values through messages and steps", { timeout: 60_000 }, () => {
  const run = () =>
    simulate(Purse, {
      seeds: 3,
      commands: [(one) => one.give(new Money(1)), (one) => one.settle(new Money(1)), (one) => one.read()],
      effects: { fee: () => new Money(1) },
      invariants: { isCounted: ({ balance }) => balance.cents >= 0 },
    })
  expect(run).not.toThrow()
})
