import {
  type ActorClient,
  type ActorContext,
  Command,
  Query,
  Replicated,
  type ParametersWithoutContext,
} from "@lockstep/actor"
import { Schema } from "effect"
import { describe, expect, expectTypeOf, it } from "vitest"
import { z } from "zod"

// Type tests, checked by the compiler (tsconfig.test.json): a line under @ts-expect-error must fail to
// compile. The quoted texts are the messages that the compiler shows.

const Amount = Schema.toStandardSchemaV1(Schema.BigInt.check(Schema.isGreaterThanBigInt(0n)))
const Owner = Schema.toStandardSchemaV1(Schema.String)

describe("a decorated method", () => {
  it("may mix schema libraries and take a context as its last parameter", () => {
    class Account {
      balance = 0n

      @Command({ args: [Owner, z.bigint()], returns: z.bigint() })
      deposit(owner: string, amount: bigint, context: ActorContext): bigint {
        this.balance += owner === "" || context.now < 0 ? 0n : amount
        return this.balance
      }

      @Query({ args: [z.object({ since: z.date(), tags: z.array(z.string()) })], returns: Amount })
      total(filter: { since: Date; tags: Array<string> }): bigint {
        return filter.tags.length === 0 ? 0n : this.balance
      }

      @Command({ args: [] })
      close(context: ActorContext): string {
        return context.uuid()
      }
    }

    expectTypeOf<ActorClient<Account>["deposit"]>().toEqualTypeOf<
      (owner: string, amount: bigint) => Promise<bigint>
    >()
  })

  it("must have schemas whose input and output types match its parameters", () => {
    class Account {
      // @ts-expect-error "the output of the schemas in `args` does not match …"
      @Command({ args: [Owner] })
      wrongType(amount: bigint): bigint {
        return amount
      }

      // @ts-expect-error "the output of the schemas in `args` does not match …": one is missing
      @Command({ args: [Owner] })
      missing(owner: string, amount: bigint): string {
        return `${owner}${amount}`
      }

      // @ts-expect-error "the schemas in `args` do not accept the method's parameter types …": extra schema
      @Command({ args: [Owner, Amount] })
      superfluous(owner: string): string {
        return owner
      }

      // @ts-expect-error "… or a schema transforms its input": callers pass a number, the schema takes a string
      @Command({ args: [z.string().transform(Number)] })
      transformed(amount: number): number {
        return amount
      }

      // @ts-expect-error "the output of the schemas in `args` does not match …": context is not an argument
      @Command({ args: [z.object({ now: z.number() })] })
      context(context: ActorContext): number {
        return context.now
      }
    }
    expectTypeOf<Account>().toHaveProperty("missing")
  })

  it("may use branded, defaulted and coerced arguments if the schema accepts the parameter type", () => {
    const UserId = Schema.String.pipe(Schema.brand("UserId"))

    class Users {
      @Command({ args: [Schema.toStandardSchemaV1(UserId)] })
      add(user: typeof UserId.Type): string {
        return user
      }

      @Command({ args: [z.number().default(1), z.coerce.number()] })
      count(step: number, limit: number): number {
        return Math.min(step, limit)
      }
    }
    expectTypeOf<Parameters<ActorClient<Users>["count"]>>().toEqualTypeOf<[step: number, limit: number]>()
  })

  it("may take and return readonly types, and take `any`", () => {
    const Line = z.object({
      sku: z.string(),
      tags: z.array(z.string()),
      counts: z.map(z.string(), z.number()),
    })
    interface Item {
      readonly sku: string
      readonly tags: ReadonlyArray<string>
      readonly counts: ReadonlyMap<string, number>
    }

    class Cart {
      value: unknown = null

      @Command({ args: [z.array(Line)], returns: z.array(Line) })
      place(lines: ReadonlyArray<Item>): ReadonlyArray<Item> {
        return lines
      }

      @Command()
      // oxlint-disable-next-line typescript/no-explicit-any -- users write it
      put(value: any): void {
        this.value = value
      }

      @Command({ args: [z.any()] })
      // oxlint-disable-next-line typescript/no-explicit-any -- users write it
      set(value: any): void {
        this.value = value
      }
    }
    expectTypeOf<Parameters<ActorClient<Cart>["place"]>>().toEqualTypeOf<[lines: ReadonlyArray<Item>]>()
    expectTypeOf<Parameters<ActorClient<Cart>["put"]>["length"]>().toEqualTypeOf<1>()
    expectTypeOf<Parameters<ActorClient<Cart>["set"]>["length"]>().toEqualTypeOf<1>()
  })

  it("needs schemas that accept undefined for its optional parameters", () => {
    class Counter {
      @Command({ args: [z.number().optional()] })
      good(step?: number): number {
        return step ?? 1
      }

      @Command({ args: [z.number().default(1)] })
      defaulted(step = 1): number {
        return step
      }

      @Command({ args: [z.number(), z.number().optional()] })
      withContext(step: number, limit: number | undefined, context: ActorContext): number {
        return Math.min(step, limit ?? context.now)
      }

      // @ts-expect-error "a method with optional parameters needs schemas in `args`"
      @Command()
      bare(step?: number): number {
        return step ?? 1
      }

      // @ts-expect-error "the schemas in `args` do not accept the method's parameter types …": undefined
      @Command({ args: [z.number()] })
      refused(step?: number): number {
        return step ?? 1
      }

      // @ts-expect-error "the schemas in `args` do not accept the method's parameter types …": undefined
      @Command({ args: [z.number()] })
      refusedDefault(step = 1): number {
        return step
      }

      // @ts-expect-error "a command or query cannot have rest parameters: take an array instead"
      @Command()
      rest(...steps: Array<number>): number {
        return steps.length
      }
    }
    expectTypeOf<ActorClient<Counter>["good"]>().toEqualTypeOf<(step?: number) => Promise<number>>()
  })

  it("may be generic under a standard decorator", () => {
    const context = { kind: "method", name: "first", static: false, private: false, metadata: {} } as const
    expectTypeOf(Command()(<Item>(items: Array<Item>) => items.at(0), context)).toBeVoid()
  })

  it("must be synchronous if every replica executes it, and may be asynchronous if only one does", () => {
    const everywhere = {
      kind: "test",
      replicas: 1,
      traits: { executes: "all", decides: "votes", reads: ["linearizable"] },
    } as const
    const once = {
      kind: "test",
      replicas: 1,
      traits: { executes: "primary", decides: "primary", reads: ["linearizable", "bounded"] },
    } as const

    // @ts-expect-error "a command or query of this mode must be synchronous: deposit"
    @Replicated({ name: "A", version: 1, mode: everywhere })
    class Asynchronous {
      @Command()
      async deposit(): Promise<number> {
        return 1
      }
    }

    // @ts-expect-error "a command or query of this mode must be synchronous: promised"
    @Replicated({ name: "B", version: 1, mode: everywhere })
    class Promising {
      @Query()
      promised(): PromiseLike<number> {
        return Promise.resolve(1)
      }
    }

    // @ts-expect-error "a command or query of this mode must be synchronous: perhaps"
    @Replicated({ name: "C", version: 1, mode: everywhere })
    class AtTimes {
      @Command({ args: [z.boolean()] })
      perhaps(later: boolean): number | Promise<number> {
        return later ? Promise.resolve(1) : 1
      }
    }

    @Replicated({ name: "D", version: 1, mode: everywhere })
    class Account {
      @Command()
      close(): never {
        throw new Error("closed")
      }

      @Query()
      anything(): unknown {
        return 1
      }
    }

    @Replicated({ name: "E", version: 1, mode: once })
    class Once {
      @Command({ returns: z.number() })
      async deposit(): Promise<number> {
        return 1
      }
    }
    expectTypeOf<ActorClient<Account>["close"]>().returns.toEqualTypeOf<Promise<never>>()
    expectTypeOf<ActorClient<Once>["deposit"]>().returns.toEqualTypeOf<Promise<number>>()
    expect([Asynchronous, Promising, AtTimes]).toHaveLength(3)
  })

  it("must return a type that its `returns` schema accepts and does not transform", () => {
    class Account {
      @Query({ returns: z.object({ owner: z.string(), balance: z.bigint() }) })
      good(): { owner: string; balance: bigint } {
        return { owner: "alice", balance: 1n }
      }

      // @ts-expect-error "the schema in `returns` does not accept the method's return type"
      @Query({ returns: z.number() })
      refused(): string {
        return "1"
      }

      // @ts-expect-error "the output of the schema in `returns` does not match the method's return type"
      @Query({ returns: z.number().transform(String) })
      transformed(): number {
        return 1
      }
    }
    expectTypeOf<Account>().toHaveProperty("good")
  })

  it("cannot be a field or a getter, and its decorator must be called", () => {
    class Account {
      // @ts-expect-error: a method decorator cannot decorate a field
      @Command()
      balance = 0

      // @ts-expect-error: a number is not a method
      @Query()
      get double(): number {
        return this.balance * 2
      }

      // @ts-expect-error: the decorator factory must be called
      @Command
      deposit(amount: number): number {
        return (this.balance += amount)
      }
    }
    expectTypeOf<Account>().toHaveProperty("double")
  })
})

describe("the client type", () => {
  it("has only the public methods of the class", () => {
    class Account {
      balance = 0n
      history: Array<string> = []

      @Command()
      deposit(amount: bigint): bigint {
        return this.record(amount)
      }

      private record(amount: bigint): bigint {
        this.history.push(String(amount))
        return (this.balance += amount)
      }

      *[Symbol.iterator](): Generator<string> {
        yield* this.history
      }
    }
    expectTypeOf<keyof ActorClient<Account>>().toEqualTypeOf<"deposit">()
  })

  it("drops the context parameter and no other", () => {
    expectTypeOf<ParametersWithoutContext<[amount: number, context: ActorContext]>>().toEqualTypeOf<
      [amount: number]
    >()
    expectTypeOf<ParametersWithoutContext<[context: ActorContext]>>().toEqualTypeOf<[]>()
    expectTypeOf<ParametersWithoutContext<[amount: number]>>().toEqualTypeOf<[amount: number]>()
    expectTypeOf<ParametersWithoutContext<[at: { now: number }]>>().toEqualTypeOf<[at: { now: number }]>()
    expectTypeOf<ParametersWithoutContext<[value: unknown]>>().toEqualTypeOf<[value: unknown]>()
    expectTypeOf<ParametersWithoutContext<[]>>().toEqualTypeOf<[]>()
  })
})
