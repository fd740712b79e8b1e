import {
  type ActorClient,
  type ActorContext,
  createClientMethods,
  type ActorCallTarget,
  Command,
  defineActor,
  Query,
  Replicated,
} from "@lockstep/actor"
import { bytesOf, decode, InvalidArgument, ACTOR_KEY_LENGTH_MAX, type ByteSlice } from "@lockstep/core"
import { describe, expect, expectTypeOf, it } from "vitest"
import { z } from "zod"
import { mode } from "./stage.ts"

@Replicated({ name: "bank/Account", version: 1, mode })
class Account {
  balance = 0

  @Command({ args: [z.number()] })
  deposit(amount: number, context: ActorContext): number {
    return context.seq + amount
  }

  @Command({ args: [z.string().refine(async (name) => name !== "mallory", "nobody knows mallory")] })
  open(owner: string): string {
    return owner
  }

  @Query()
  get(): number {
    return this.balance
  }
}

describe("an actor client", () => {
  it("is a frozen plain object of methods", () => {
    const { client } = connect()
    expect(Object.getPrototypeOf(client)).toBe(Object.prototype)
    expect(Object.isFrozen(client)).toBe(true)
    expect(Object.keys(client)).toEqual(["deposit", "open", "get"])
  })

  it("can be awaited and passed through promises because it has no `then`", async () => {
    const { client, calls } = connect()
    expect("then" in client).toBe(false)
    expect(await Promise.resolve(client)).toBe(client)
    expect(calls).toEqual([])
  })

  it("takes its types from the class, without the context parameter", () => {
    const { client } = connect()
    expectTypeOf<ActorClient<Account>>().toEqualTypeOf<{
      readonly deposit: (amount: number) => Promise<number>
      readonly open: (owner: string) => Promise<string>
      readonly get: () => Promise<number>
    }>()
    // @ts-expect-error: a typo does not compile
    expect(client.depositt).toBeUndefined()
    // @ts-expect-error: a field is not a method
    expect(client.balance).toBeUndefined()
    // @ts-expect-error: the parameter is a number
    expectTypeOf(client.deposit).toBeCallableWith("1")
  })

  it("sends the encoded arguments with the actor's address, and resolves to the result", async () => {
    const { client, calls } = connect("alice")
    await expect(client.deposit(5)).resolves.toBe("answer 1")
    await expect(client.open("bob")).resolves.toBe("answer 2")
    expect(
      calls.map(({ definition, member, key, args }) => [
        definition.type,
        member.name,
        key,
        decode(bytesOf(args)),
      ]),
    ).toEqual([
      ["bank/Account", "deposit", "alice", [5]],
      ["bank/Account", "open", "alice", ["bob"]],
    ])
  })

  it("sends synchronously, so calls in one tick keep their order and share a batch", () => {
    const { client, calls } = connect()
    void client.deposit(1)
    void client.get()
    expect(calls.map(({ member }) => member.name)).toEqual(["deposit", "get"])
  })
})

describe("a call", () => {
  it("rejects without sending if an argument is invalid", async () => {
    const { methods, calls } = connect()
    await expect(rejection(() => methods["deposit"]?.("5"))).resolves.toBeInstanceOf(InvalidArgument)
    await expect(rejection(() => methods["deposit"]?.())).resolves.toBeInstanceOf(InvalidArgument)
    await expect(rejection(() => methods["get"]?.("superfluous"))).resolves.toBeInstanceOf(InvalidArgument)
    await expect(rejection(() => methods["open"]?.("mallory"))).resolves.toBeInstanceOf(InvalidArgument)
    await expect(rejection(() => methods["open"]?.(() => 1))).resolves.toBeInstanceOf(InvalidArgument)
    expect(calls).toEqual([])
  })

  it("rejects if sending throws or rejects", async () => {
    const broken = new Error("not connected")
    const throwing = createClientMethods(defineActor(Account), "alice", () => {
      throw broken
    })
    const rejecting = createClientMethods(defineActor(Account), "alice", () => Promise.reject(broken))
    for (const methods of [throwing, rejecting]) {
      await expect(rejection(() => methods["deposit"]?.(5))).resolves.toBe(broken)
      await expect(rejection(() => methods["open"]?.("bob"))).resolves.toBe(broken)
    }
  })
})

describe("an actor key", () => {
  it.each(["a", "a b/ü", "x".repeat(ACTOR_KEY_LENGTH_MAX), "__proto__", "\0"])("may be %j", (key) => {
    expect(Object.keys(connect(key).client)).toHaveLength(3)
  })

  const object = { toString: () => "alice" }
  const cycle: { self?: unknown } = {}
  cycle.self = cycle
  it.each([
    ["empty", "", '""'],
    ["too long", "x".repeat(ACTOR_KEY_LENGTH_MAX + 1), `"${"x".repeat(80)}"`],
    ["a lone surrogate", "a\uD800", String.raw`"a\ud800"`],
    ["a number", 7, "a number"],
    ["a bigint", 7n, "a bigint"],
    ["undefined", undefined, "a undefined"],
    ["null", null, "a object"],
    ["an object", object, "a object"],
    ["a cycle", cycle, "a object"],
    ["a symbol", Symbol("alice"), "a symbol"],
  ])("must not be %s", (_, key, shown) => {
    const make = (): unknown =>
      createClientMethods(defineActor(Account), key as string, () => Promise.resolve(1))
    expect(make).toThrow(InvalidArgument)
    expect(make).toThrow(
      `bank/Account: the actor key must be a well-formed string of 1 to ${ACTOR_KEY_LENGTH_MAX} characters, got ${shown}`,
    )
  })

  it("can be paired with an idempotency key, which is validated and sent with commands only", async () => {
    const { client, calls } = connect("alice", "order-17")
    await client.deposit(5)
    await client.get()
    expect(calls.map(({ args }) => decode(bytesOf(args)))).toEqual([{ args: [5], key: "order-17" }, []])
    for (const none of ["", "x".repeat(256), "\ud800", 17 as never])
      expect(() => connect("alice", none)).toThrow(
        "the idempotency key must be a well-formed string of 1 to 255 characters. The command was not executed",
      )
  })
})

/** Creates a client that records its calls and resolves each with its ordinal. */
function connect(key = "alice", idempotencyKey?: string) {
  const calls: Array<ActorCallTarget & { readonly args: ByteSlice }> = []
  const invoke = (callee: ActorCallTarget, args: ByteSlice) =>
    Promise.resolve(`answer ${calls.push({ ...callee, args })}`)
  const methods = createClientMethods(defineActor(Account), key, invoke, idempotencyKey)
  return { calls, methods, client: methods as unknown as ActorClient<Account> }
}

/** Returns a call's rejection reason. A synchronous throw is not caught. */
async function rejection(call: () => Promise<unknown> | undefined): Promise<unknown> {
  const result = call()
  return Promise.resolve(result).then(
    (value) => `resolved: ${String(value)}`,
    (error: unknown) => error,
  )
}
