import {
  type ActorClass,
  type ActorClient,
  type Client,
  Command,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
} from "lockstep"
import { describe, expect, expectTypeOf, it } from "vitest"
import { z } from "zod"

// Generic code that treats decorators and clients as values must keep compiling. Checked by the compiler
// (tsconfig.test.json).

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
type Mode = NonNullable<Parameters<typeof Replicated>[0]["mode"]>

describe("decorators", () => {
  const Change = Command({ args: [z.string()] })
  const serviceOf = <Way extends Mode>(name: string, way: Way) =>
    Replicated<Way>({ name, version: 1, mode: way })

  it("can be reused and wrapped", () => {
    @serviceOf("Lines", mode)
    class Lines {
      lines: Array<string> = []

      @Change
      add(line: string): number {
        return this.lines.push(line)
      }

      @Change
      remove(line: string): number {
        return this.lines.splice(this.lines.indexOf(line), 1).length
      }
    }
    @serviceOf("Letters", primaryBackup({ replication: "synchronous" }))
    class Letters {
      @Change
      async post(text: string): Promise<number> {
        return text.length
      }
    }
    expect([Lines, Letters]).toHaveLength(2)
  })

  it("can be applied to a generic class parameter", () => {
    function register<Class extends new () => object>(actorClass: Class, way: Mode): Class {
      Replicated({ name: "Any", version: 1, mode })(actorClass)
      Replicated({ name: "Any", version: 1, mode: way })(actorClass)
      return actorClass
    }
    class Plain {
      @Query()
      look(): number {
        return 1
      }
    }
    expect(register(Plain, mode)).toBe(Plain)
  })
})

describe("a client", () => {
  interface Purse {
    put(coins: number): string
  }

  it("can be stubbed, and created for any class of an interface", () => {
    const standIn: ActorClient<Purse> = { put: async (coins) => String(coins) }
    const all = (client: Client, classes: ReadonlyArray<ActorClass<Purse>>) =>
      classes.map((actorClass) => client.actor(actorClass, "p").put(1))
    expectTypeOf(all).returns.toEqualTypeOf<Array<Promise<string>>>()
    expect(Object.keys(standIn)).toEqual(["put"])
  })

  it("has function-typed members even if the class is a type parameter", () => {
    type Given<Of, Name extends keyof ActorClient<Of>> = Parameters<ActorClient<Of>[Name]>
    type Told<Of, Name extends keyof ActorClient<Of>> = Awaited<ReturnType<ActorClient<Of>[Name]>>
    expectTypeOf<Given<Purse, "put">>().toEqualTypeOf<[coins: number]>()
    expectTypeOf<Told<Purse, "put">>().toEqualTypeOf<string>()
  })
})
