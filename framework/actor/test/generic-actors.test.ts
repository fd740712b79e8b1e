import { type ActorClient, type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import { Schema } from "effect"
import { describe, expect, expectTypeOf, it } from "vitest"
import { z } from "zod"
import { mode, returned, Stage } from "./stage.ts"

// Type tests, checked by the compiler like decorators.test.ts.

const everywhere = {
  kind: "test",
  replicas: 1,
  traits: { executes: "all", decides: "votes", reads: ["linearizable"] },
} as const

describe("a class created by a generic function", () => {
  function registry<Item>(name: string, schema: StandardSchemaV1<Item>) {
    @Replicated({ name, version: 1, mode: everywhere })
    class Registry {
      items: Record<string, Item> = {}

      @Command({ args: [z.string(), schema] })
      put(key: string, item: Item): number {
        this.items[key] = item
        return Object.keys(this.items).length
      }

      @Command({ args: [schema, z.string()], returns: schema })
      swap(item: Item, key: string, context: ActorContext): Item {
        const before = this.items[key] ?? item
        this.items[context.now === 0 ? "" : key] = item
        return before
      }

      @Query()
      get(key: string): Item | undefined {
        return this.items[key]
      }
    }
    return Registry
  }

  it("may be a state machine, and its client has the concrete types", () => {
    const Prices = registry("Prices", z.object({ cents: z.number() }))
    type Prices = ActorClient<InstanceType<typeof Prices>>
    expectTypeOf<Prices["get"]>().toEqualTypeOf<(key: string) => Promise<{ cents: number } | undefined>>()
    expectTypeOf<Prices["put"]>().toEqualTypeOf<(key: string, item: { cents: number }) => Promise<number>>()
    const stage = new Stage("checked", Prices)
    stage.call(Prices, "put", "tea", { cents: 250 })
    expect(stage.call(Prices, "get", "tea")).toEqual(returned({ cents: 250 }))
  })

  it("may take its type from a Zod or Effect schema", () => {
    function zod<Item extends z.ZodType>(schema: Item) {
      @Replicated({ name: "Zod", version: 1, mode: everywhere })
      class Shelf {
        items: Array<z.output<Item>> = []

        @Command({ args: [schema] })
        put(item: z.output<Item>): z.output<Item> | undefined {
          return this.items[this.items.push(item)]
        }
      }
      return Shelf
    }
    function effect<Item>(schema: Schema.Codec<Item>) {
      @Replicated({ name: "Effect", version: 1, mode: everywhere })
      class Shelf {
        items: Array<Item> = []

        @Command({ args: [Schema.toStandardSchemaV1(schema)] })
        put(item: Item): Item | undefined {
          return this.items[this.items.push(item)]
        }
      }
      return Shelf
    }
    const stage = new Stage("checked", zod(z.string()), effect(Schema.String))
    expect(stage.actors.find("Effect", "put")).toBeTypeOf("object")
  })

  it("still fails to compile for errors that do not depend on the type parameter", () => {
    function shelf<Item>(schema: StandardSchemaV1<Item>) {
      // @ts-expect-error "a command or query of this mode must be synchronous: later"
      @Replicated({ name: "Shelf", version: 1, mode: everywhere })
      class Shelf {
        items: Array<Item> = []

        @Query()
        async later(): Promise<Item | undefined> {
          return this.items[0]
        }

        // @ts-expect-error "the output of the schemas in `args` does not match …"
        @Command({ args: [schema, z.string()] })
        put(item: Item, count: number): number {
          return this.items.push(item) + count
        }
      }
      return Shelf
    }
    expect(shelf(z.string())).toBeTypeOf("function")
  })

  it("may extend a class passed as an argument", () => {
    function audited<Base extends new (...args: ReadonlyArray<never>) => { balance: number }>(base: Base) {
      class Audited extends (base as new () => { balance: number }) {
        lines: Array<string> = []

        @Command()
        note(line: string): number {
          return this.lines.push(line) + this.balance
        }
      }
      return Audited
    }
    class Purse {
      balance = 5
    }
    @Replicated({ name: "Account", version: 1, mode: everywhere })
    class Account extends audited(Purse) {
      @Command()
      add(amount: number): number {
        return (this.balance += amount)
      }
    }
    expectTypeOf<keyof ActorClient<Account>>().toEqualTypeOf<"add" | "note">()
    expect(new Stage("checked", Account).call(Account, "note", "opened")).toEqual(returned(6))
  })
})

describe("an overloaded method", () => {
  @Replicated({ name: "Settings", version: 1, mode })
  class Settings {
    limit = 7
    owner = "ada"

    get(key: "limit"): number
    get(key: "owner", fallback: string): string
    @Query({ args: [z.enum(["limit", "owner"]), z.string().optional()] })
    get(key: "limit" | "owner", fallback?: string): number | string {
      return key === "limit" ? this.limit : this.owner || String(fallback)
    }

    set(value: number): number
    set(value: string, context: ActorContext): string
    // @ts-expect-error "the output of the schemas in `args` does not match …": no boolean overload
    @Command({ args: [z.boolean()] })
    set(value: number | string): number | string {
      return value
    }
  }

  it("keeps every overload in the client, without the context parameter", () => {
    type Client = ActorClient<Settings>
    const get = {} as { readonly client: Client }
    const calls = () => {
      expectTypeOf(get.client.get("limit")).toEqualTypeOf<Promise<number>>()
      expectTypeOf(get.client.get("owner", "nobody")).toEqualTypeOf<Promise<string>>()
      // @ts-expect-error: this overload requires the fallback
      void get.client.get("owner")
      expectTypeOf(get.client.set(1)).toEqualTypeOf<Promise<number>>()
      expectTypeOf(get.client.set("a")).toEqualTypeOf<Promise<string>>()
    }
    expect(calls).toBeTypeOf("function")
  })

  it("has schemas that accept the arguments of every overload", () => {
    const stage = new Stage("checked", Settings)
    expect(stage.call(Settings, "get", "limit", undefined)).toEqual(returned(7))
    expect(stage.call(Settings, "get", "owner", "nobody")).toEqual(returned("ada"))
  })
})

describe("a generic method", () => {
  class Pair {
    a = 1
    b = "b"

    async pick<Key extends "a" | "b">(key: Key): Promise<Pair[Key]> {
      return this[key]
    }

    now<Key extends "a" | "b">(key: Key): Pair[Key] {
      return this[key]
    }
  }

  it("keeps its type parameter in the client if it is async, and is widened to the constraint otherwise", () => {
    const { client } = {} as { readonly client: ActorClient<Pair> }
    const calls = () => {
      expectTypeOf(client.pick("a")).toEqualTypeOf<Promise<number>>()
      expectTypeOf(client.now("a")).toEqualTypeOf<Promise<number | string>>()
    }
    expect(calls).toBeTypeOf("function")
  })
})

describe("an optional argument", () => {
  @Replicated({ name: "Diary", version: 1, mode })
  class Diary {
    @Command({ args: [z.string(), z.string().optional()] })
    write(line: string, mood?: string, context?: ActorContext): string {
      return `${line} ${mood} ${context?.key}`
    }

    @Query()
    owner(context?: ActorContext): string {
      return String(context?.key)
    }
  }

  it("may precede an optional context parameter", () => {
    expectTypeOf<ActorClient<Diary>["write"]>().toEqualTypeOf<
      (line: string, mood?: string) => Promise<string>
    >()
    expectTypeOf<ActorClient<Diary>["owner"]>().toEqualTypeOf<() => Promise<string>>()
    const stage = new Stage("checked", Diary)
    expect(stage.call(Diary, "write", "rain", undefined)).toEqual(returned("rain undefined alice"))
    expect(stage.call(Diary, "owner")).toEqual(returned("alice"))
  })
})
