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
import { asActor, complaint } from "./unchecked.ts"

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

describe("an argument of which its schema makes an instance", () => {
  it("arrives as one, made of its fields by the same schema: of Effect, and of Zod", () => {
    expect(call(Shop, "pay", new Money({ cents: 250 }), 2)).toEqual(returned(5))
    expect(call(Shop, "pay", { cents: 250 })).toEqual(returned(2.5))
    expect(call(Shop, "distance", new Point({ x: 3, y: 4 }))).toEqual(returned(5))
  })

  it("arrives as one where one replica executes, too", () => {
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
      client: "client",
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

  it("may have it anywhere inside, beside other arguments and the context", () => {
    const prices = [new Money({ cents: 100 }), new Money({ cents: 50 })]
    expect(call(Shop, "order", { prices, at: new Date(7) }, "alice")).toEqual(returned("1+0.5 7 true"))
  })

  it("is refused by the caller where the schema would not make it again", () => {
    for (const value of [new Money({ cents: 1 }), Option.some(1), Promise.resolve(1), new Error("x")])
      expect(() => call(Shop, "anything", value)).toThrow(InvalidArgument)
    const cyclic: { price: Money; left?: unknown; right?: unknown } = { price: new Money({ cents: 1 }) }
    cyclic.left = cyclic.right = cyclic
    expect(() => call(Shop, "anything", cyclic)).toThrow(InvalidArgument)
  })

  it("is refused where its schema has to wait, or throws, and nothing is left behind that rejects", async () => {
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
    await new Promise((resolve) => setImmediate(resolve)) // a rejection that nobody handles fails the run
  })

  it("is refused by a replica where it was forged", () => {
    const send = (...args: ReadonlyArray<unknown>) =>
      new Stage("checked", Shop).send(Shop, "alice", "pay", encode(args))
    expect(send({ cents: 100 }, 1, [0])).toEqual(returned(1))
    expect(send({ cents: "much" }, 1, [0])).toMatchObject({ _tag: "Refused", reason: "InvalidArgument" })
    for (const places of [[], [2], [-1], [0.5], ["0"], [0, 0, 0], 0, null])
      expect(send({ cents: 100 }, 1, places)).toMatchObject({ _tag: "Refused", reason: "InvalidArgument" })
  })
})

describe("a result of which its schema makes an instance", () => {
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

  it("arrives as one", () => {
    expect(call(Prices, "tea")).toEqual(returned({ cents: 250 }))
    expect(call(Prices, "all")).toEqual(returned([{ cents: 250 }, { cents: 250 }]))
    expect(decodeResult(memberOf(Prices, "tea"), { cents: 250 })).toEqual(price)
  })

  it.each(["anything", "twice", "without"])("is refused where no schema would make it again: %s", (name) => {
    expect(call(Prices, name)).toMatchObject({ _tag: "Refused", reason: "ResultUnsupported" })
  })
})

describe("a schema that takes what cannot be sent", () => {
  it.each([
    ["Option", Schema.toStandardSchemaV1(Schema.Option(Schema.String))],
    ["Duration", Schema.toStandardSchemaV1(Schema.Duration)],
    ["Point", z.instanceof(Point)],
  ])("is refused with its class: %s", (name, schema) => {
    class Actor {
      take(value: unknown): boolean {
        return value === null
      }
    }
    expect(complaint(asActor(Actor, "take", { args: [schema] }))).toMatch(
      `Actor.take: the schema of argument 1 takes an instance of ${name}, which cannot be sent. Take data, and`,
    )
  })

  it.each([
    Schema.toStandardSchemaV1(Schema.Date),
    Schema.toStandardSchemaV1(Schema.ReadonlyMap(Schema.String, Schema.String)),
    z.instanceof(Uint8Array),
    z.instanceof(Map),
    z.custom<string>(),
  ])("is none that takes data", (schema) => {
    class Actor {
      take(value: unknown): boolean {
        return value === null
      }
    }
    expect(complaint(asActor(Actor, "take", { args: [schema] }))).toBe("accepted")
  })
})

/** As a client encodes it, and a replica executes it. */
function call(actorClass: ActorClass, name: string, ...args: ReadonlyArray<unknown>) {
  const encoded = encodeArguments(memberOf(actorClass, name), args) as ByteSlice // no schema is asynchronous
  return new Stage("checked", actorClass).send(actorClass, "alice", name, bytesOf(encoded))
}

function memberOf(actorClass: ActorClass, name: string): ActorMethod {
  const member = defineActor(actorClass).members.get(name)
  if (member === undefined) throw new Error(name)
  return member
}
