import { Effect } from "effect"
import {
  type ActorClient,
  type Client,
  Command,
  type NoQuorum,
  primaryBackup,
  Query,
  type Reads,
  Replicated,
  stateMachine,
} from "lockstep"
import type { CallError, EffectActorClient, EffectClient } from "lockstep/effect"
import { describe, expect, expectTypeOf, it } from "vitest"

// Type tests, checked by the compiler (tsconfig.test.json). The functions are never called.

type Retry<Of extends { readonly retry: unknown }> = (client: Of, error: NoQuorum) => void

describe("retry", () => {
  it("returns the type that the caller specifies, otherwise `unknown`", () => {
    const promised: Retry<Client> = (client, error) => {
      expectTypeOf(client.retry<number>(error)).toEqualTypeOf<Promise<number>>()
      expectTypeOf(client.retry(error)).toEqualTypeOf<Promise<unknown>>()
      // @ts-expect-error: it is not known to be a number, whatever is wanted
      void (client.retry(error) satisfies Promise<number>)
    }
    const effects: Retry<EffectClient> = ({ retry }, error) => {
      expectTypeOf(retry<number>(error)).toEqualTypeOf<Effect.Effect<number, CallError>>()
      expectTypeOf(retry(error)).toEqualTypeOf<Effect.Effect<unknown, CallError>>()
    }
    expect([promised, effects]).toHaveLength(2)
  })

  it("can be implemented by a non-generic stub", () => {
    const promised: Pick<Client, "retry"> = { retry: async (error) => error.missing }
    const effects: Pick<EffectClient, "retry"> = { retry: (error) => Effect.succeed(error.missing) }
    expect([promised, effects]).toHaveLength(2)
  })
})

describe("the Effect client", () => {
  it("keeps all overloads of a method", () => {
    class Settings {
      get(key: "limit"): number
      get(key: "owner"): string
      @Query()
      get(key: string): number | string {
        return key === "limit" ? 1 : "ada"
      }
    }
    const calls = (settings: EffectActorClient<Settings>) => {
      expectTypeOf(settings.get("limit")).toEqualTypeOf<Effect.Effect<number, CallError>>()
      expectTypeOf(settings.get("owner")).toEqualTypeOf<Effect.Effect<string, CallError>>()
    }
    expect(calls).toBeTypeOf("function")
  })

  it("has function-typed members even if the class is a type parameter", () => {
    type Run<Of, Name extends keyof EffectActorClient<Of>> = ReturnType<EffectActorClient<Of>[Name]>
    interface Purse {
      put(coins: number): string
    }
    expectTypeOf<Run<Purse, "put">>().toEqualTypeOf<Effect.Effect<string, CallError>>()
  })
})

const replication = "synchronous"
const masked = { faults: 1, faultModel: "byzantine" } as const

describe("a class with a static `mode`", () => {
  @Replicated({ name: "test/Stock", version: 1 })
  class Stock {
    static readonly mode = primaryBackup({ replication })
    @Query()
    async count(): Promise<number> {
      return 0
    }
  }
  @Replicated({ name: "test/Purse", version: 1 })
  class Purse {
    static readonly mode = stateMachine(masked)
    @Query()
    total(): number {
      return 0
    }
  }

  it("has clients that accept only the read options of that mode", () => {
    const asked = (client: Pick<Client, "actor"> | EffectClient) => {
      client.actor(Purse, "a", { reads: "linearizable" })
      // @ts-expect-error: every query has a place in the log's order
      client.actor(Purse, "a", { reads: { maxStalenessMs: 100 } })
      client.actor(Stock, "a", { reads: { maxStalenessMs: 100 }, idempotencyKey: "order 1" })
      // @ts-expect-error: a primary promises more
      client.actor(Stock, "a", { reads: "eventual" })
    }
    const typed = (client: Client) => {
      expectTypeOf(client.actor(Stock, "a")).toEqualTypeOf<ActorClient<Stock>>()
      expectTypeOf(client.actor<Stock>(Stock, "a")).toEqualTypeOf<ActorClient<Stock>>()
    }
    expect([asked, typed]).toHaveLength(2)
  })

  it("can have asynchronous commands only if a single replica executes", () => {
    // @ts-expect-error "a command or query of this mode must be synchronous: total"
    @Replicated({ name: "test/Late", version: 1 })
    class Late {
      static readonly mode = stateMachine(masked)
      @Command()
      async total(): Promise<number> {
        return 0
      }
    }
    // @ts-expect-error the default mode is a state machine
    @Replicated({ name: "test/Lost" })
    class Lost {
      @Query()
      async total(): Promise<number> {
        return 0
      }
    }
    expect([Late, Lost]).toHaveLength(2)
  })

  it("is optional: clients of other classes accept any read option at compile time", () => {
    @Replicated({ name: "test/Account", version: 1, mode: stateMachine(masked) })
    class Account {
      static readonly mode = "its own business"
      @Query()
      total(): number {
        return 0
      }
    }
    const asked = (client: Client, reads: Reads) => client.actor(Account, "a", { reads })
    const generic = <Instance extends object>(client: Client, actorClass: new () => Instance, reads: Reads) =>
      client.actor(actorClass, "a", { reads })
    expect([asked, generic]).toHaveLength(2)
  })
})
