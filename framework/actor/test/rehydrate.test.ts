import {
  type ActorClass,
  type ActorContext,
  Command,
  decodeResult,
  defineActor,
  defineActors,
  encodeArguments,
  type ExecutionRequest,
  Executor,
  type ActorMethod,
  Query,
  Replicated,
} from "@lockstep/actor"
import { bytesOf, decodeOutcomes, encode, InvalidArgument, type ByteSlice } from "@lockstep/core"
import { Option, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode, returned, Stage } from "./stage.ts"
import { asActor, definitionErrorOf } from "./unchecked.ts"

class Money extends Schema.Class<Money>("Money")({ cents: Schema.Int }) {
  get euros(): number {
    return this.cents / 100
  }
}

class Point {
  readonly x: number
  readonly y: number

  constructor({ x, y }: { readonly x: number; readonly y: number }) {
    this.x = x
    this.y = y
  }

  distance(): number {
    return Math.hypot(this.x, this.y)
  }
}
const Place = z.object({ x: z.number(), y: z.number() }).transform((fields) => new Point(fields))

@Replicated({ name: "Shop", version: 1, mode })
class Shop {
  cents = 0

  @Command({ args: [Schema.toStandardSchemaV1(Money), z.number().default(1)] })
  pay(price: Money, count = 1): number {
    this.cents += price.cents * count
    return price.euros * count
  }

  @Command({
    args: [
      Schema.toStandardSchemaV1(Schema.Struct({ prices: Schema.Array(Money), at: Schema.Date })),
      z.string(),
    ],
  })
  order(
    order: { readonly prices: ReadonlyArray<Money>; readonly at: Date },
    key: string,
    context: ActorContext,
  ) {
    return `${order.prices.map(({ euros }) => euros).join("+")} ${order.at.getTime()} ${key === context.key}`
  }

  @Query({ args: [Place] })
  distance(to: Point): number {
    return to.distance()
  }

  @Query({ args: [z.any()] })
  anything(value: unknown): boolean {
    return value === null
  }
}

describe("an argument whose schema builds a class instance", () => {
  it("is rebuilt from its fields by the same Effect or Zod schema", () => {
    expect(call(Shop, "pay", new Money({ cents: 250 }), 2)).toEqual(returned(5))
    expect(call(Shop, "pay", { cents: 250 })).toEqual(returned(2.5))
    expect(call(Shop, "distance", new Point({ x: 3, y: 4 }))).toEqual(returned(5))
  })

  it("is also rebuilt when a single replica executes", () => {
    const encoded = encodeArguments(memberOf(Shop, "pay"), [new Money({ cents: 250 }), 2])
    const executor = new Executor({
      definitions: defineActors([Shop]),
      clock: () => 0,
      random: () => 0,
      uuid: () => "",
      onUncaught: ({ error }) => expect(error).toBeUndefined(),
    })
    const execution: ExecutionRequest = {
      token: 1,
      client: "crqhmv_1",
      session: 1,
      number: 1,
      actors: [{ type: "Shop", key: "alice", id: "1", row: undefined }],
      commands: [{ actor: 0, member: "pay", args: bytesOf(encoded as ByteSlice), trace: undefined }],
      room: 1000,
      kind: "command",
    }
    executor.run(execution, ({ outcomes }) => expect(decodeOutcomes(outcomes, 1)).toEqual([returned(5)]))
    expect.assertions(1)
  })

  it("may hold nested instances, alongside other arguments and the context", () => {
    const prices = [new Money({ cents: 100 }), new Money({ cents: 50 })]
    expect(call(Shop, "order", { prices, at: new Date(7) }, "alice")).toEqual(returned("1+0.5 7 true"))
  })

  it("is rejected by the caller if the schema would not rebuild it", () => {
    for (const value of [new Money({ cents: 1 }), Option.some(1), Promise.resolve(1), new Error("x")])
      expect(() => call(Shop, "anything", value)).toThrow(InvalidArgument)
    const cyclic: { price: Money; left?: unknown; right?: unknown } = { price: new Money({ cents: 1 }) }
    cyclic.left = cyclic.right = cyclic
    expect(() => call(Shop, "anything", cyclic)).toThrow(InvalidArgument)
  })

  it("is refused without an unhandled rejection if its schema is asynchronous and throws", async () => {
    const fail = async (): Promise<boolean> => {
      throw new Error("nobody waits")
    }
    const later = z.custom<Money>(fail)
    @Replicated({ name: "Later", version: 1, mode })
    class Later {
      @Command({ args: [later] })
      take(price: Money): number {
        return price.cents
      }
    }
    const forged = new Stage("checked", Later).send(Later, "alice", "take", encode([{ cents: 1 }, [0]]))
    expect(forged).toMatchObject({ _tag: "Refused", reason: "InvalidArgument" })
    await new Promise((resolve) => setImmediate(resolve)) // an unhandled rejection fails the run
  })

  it("is refused by a replica if its encoding is invalid", () => {
    const send = (...args: ReadonlyArray<unknown>) =>
      new Stage("checked", Shop).send(Shop, "alice", "pay", encode(args))
    expect(send({ cents: 100 }, 1, [0])).toEqual(returned(1))
    expect(send({ cents: "much" }, 1, [0])).toMatchObject({ _tag: "Refused", reason: "InvalidArgument" })
    for (const places of [[], [2], [-1], [0.5], ["0"], [0, 0, 0], 0, null])
      expect(send({ cents: 100 }, 1, places)).toMatchObject({ _tag: "Refused", reason: "InvalidArgument" })
  })
})

describe("a result whose schema builds a class instance", () => {
  const Price = Schema.toStandardSchemaV1(Money)
  const price = new Money({ cents: 250 })

  @Replicated({ name: "Prices", version: 1, mode })
  class Prices {
    @Query({ returns: Price })
    tea(): Money {
      return price
    }

    @Query({ returns: Schema.toStandardSchemaV1(Schema.Array(Money)) })
    all(): ReadonlyArray<Money> {
      return [price, price]
    }

    @Query({ returns: z.any() })
    anything(): unknown {
      return price
    }

    @Query({ returns: z.any() })
    twice(): unknown {
      let both: unknown = price
      for (let i = 0; i < 50; i++) both = [both, both]
      return both
    }

    @Query()
    without(): Money {
      return price
    }
  }

  it("is rebuilt for the caller", () => {
    expect(call(Prices, "tea")).toEqual(returned({ cents: 250 }))
    expect(call(Prices, "all")).toEqual(returned([{ cents: 250 }, { cents: 250 }]))
    expect(decodeResult(memberOf(Prices, "tea"), { cents: 250 })).toEqual(price)
  })

  it.each(["anything", "twice", "without"])("is refused if no schema would rebuild it: %s", (name) => {
    expect(call(Prices, name)).toMatchObject({ _tag: "Refused", reason: "ResultUnsupported" })
  })
})

describe("the definition check for schemas", () => {
  it.each([
    ["Option", Schema.toStandardSchemaV1(Schema.Option(Schema.String))],
    ["Duration", Schema.toStandardSchemaV1(Schema.Duration)],
    ["Point", z.instanceof(Point)],
  ])("rejects a schema that takes a non-serializable instance: %s", (name, schema) => {
    class Actor {
      take(value: unknown): boolean {
        return value === null
      }
    }
    expect(definitionErrorOf(asActor(Actor, "take", { args: [schema] }))).toMatch(
      `Actor.take: the schema of argument 1 expects an instance of ${name}, which cannot be serialised. Declare the argument as plain data, and`,
    )
  })

  it.each([
    Schema.toStandardSchemaV1(Schema.Date),
    Schema.toStandardSchemaV1(Schema.ReadonlyMap(Schema.String, Schema.String)),
    z.instanceof(Uint8Array),
    z.instanceof(Map),
    z.custom<string>(),
  ])("accepts a schema that takes serializable data", (schema) => {
    class Actor {
      take(value: unknown): boolean {
        return value === null
      }
    }
    expect(definitionErrorOf(asActor(Actor, "take", { args: [schema] }))).toBe("accepted")
  })
})

/** Encodes a call as a client does, then executes it as a replica does. */
function call(actorClass: ActorClass, name: string, ...args: ReadonlyArray<unknown>) {
  const encoded = encodeArguments(memberOf(actorClass, name), args) as ByteSlice // no schema is asynchronous
  return new Stage("checked", actorClass).send(actorClass, "alice", name, bytesOf(encoded))
}

function memberOf(actorClass: ActorClass, name: string): ActorMethod {
  const member = defineActor(actorClass).members.get(name)
  if (member === undefined) throw new Error(name)
  return member
}
