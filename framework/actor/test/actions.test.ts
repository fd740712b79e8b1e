import {
  type ActorClass,
  type ActorContext,
  ActorTable,
  Command,
  defineActor,
  defineActors,
  type Duration,
  type MessageRoutes,
  millisecondsOf,
  Query,
  type ReceivedMessage,
  Replicated,
  type ReplicatedOptions,
  type SendOptions,
} from "@lockstep/actor"
import { ByteWriter, decode, decodeOutcomes, encode, GroupName, type Mode, sliceOf } from "@lockstep/core"
import { describe, expect, expectTypeOf, it } from "vitest"
import { z } from "zod"
import { mode as plainMode, START_MS } from "./stage.ts"

const mode: Mode = { ...plainMode, messaging: { quorum: 1 } }

@Replicated({ name: "Wallet", version: 1, mode, messaging: true })
class Wallet {
  @Command({ args: [z.number().positive()], allow: ["backoffice", "shop:Order", "audit:*", "*:Refund"] })
  charge(amount: number, context: ActorContext<{ amount: number }>): () => void {
    context.emit({ amount })
    return () => undefined // not data, which only a caller would mind
  }

  @Command()
  keep(_value: unknown): void {}

  @Query()
  read(): void {}

  helper(): void {}
}

@Replicated({ name: "Silent", version: 1, mode })
class Silent {
  @Command()
  run(context: ActorContext): void {
    script(context)
  }
}

@Replicated({ name: "Elsewhere", version: 1, mode, group: "other", messaging: true })
class Elsewhere extends Silent {}

let script: (context: ActorContext) => void

@Replicated({ name: "Order", version: 1, mode, messaging: true, onError: "keep" })
class Order extends Silent {
  @Query()
  look(context: ActorContext): void {
    script(context)
  }
}

const routes: MessageRoutes = {
  own: GroupName("shop"),
  groupOf: ({ group }) => (group === undefined ? GroupName("shop") : undefined),
}

function execute(
  type: string,
  member: string,
  args: ReadonlyArray<unknown>,
  message?: ReceivedMessage,
  semantics?: number,
) {
  const actors = new ActorTable({
    definitions: defineActors([Order, Wallet, Silent]),
    determinism: "checked",
  })
  const target = actors.find(type, member, semantics)
  if (typeof target === "string") throw new Error(target)
  const writer = new ByteWriter()
  const position = { log: "log", seq: 1, index: 0, nowMs: START_MS, caller: "c_0", session: 1, number: 0 }
  const command = { key: "17", ...sliceOf(encode(args)) }
  const actions = actors.execute(writer, target, command, { ...position, routes, message })
  return {
    actions,
    outcome: decodeOutcomes(writer.take(), 1)[0],
    error: String(actors.takeUncaught()[0]?.error),
  }
}

function run(body: typeof script, type = "Order", member = "run") {
  script = body
  return execute(type, member, [])
}

describe("context.send", () => {
  it("is typed by the receiver's commands, without their context and result", () => {
    run((context) => expectTypeOf(context.send(Wallet, "a").charge).toEqualTypeOf<(amount: number) => void>())
  })

  it("takes a copy of the arguments when it is called", () => {
    const { actions } = run((context) => {
      const list = [1]
      context.send(Wallet, "ada").keep(list)
      list.push(2)
    })
    expect(actions).toMatchObject([
      { _tag: "Send", group: "shop", type: "Wallet", key: "ada", member: "keep" },
    ])
    expect(actions?.map((action) => action._tag === "Send" && decode(action.args))).toEqual([[[1]]])
  })

  it.each<[SendOptions, object | undefined]>([
    [{}, undefined],
    [{ after: "1 hour" }, { dueMs: START_MS + 3_600_000, everyMs: 0, name: "" }],
    [{ at: new Date(5) }, { dueMs: 5, everyMs: 0, name: "" }],
    [
      { every: "1 day", name: "n" },
      { dueMs: START_MS + 86_400_000, everyMs: 86_400_000, name: "n" },
    ],
    [
      { after: 0, every: 100, name: "n" },
      { dueMs: START_MS, everyMs: 100, name: "n" },
    ],
  ])("turns %j into a schedule", (options, timer) => {
    expect(run((context) => context.send(Wallet, "a", options).keep(1)).actions).toMatchObject([{ timer }])
  })

  it.each<[string, typeof script]>([
    ["the actor key must be", (context) => context.send(Wallet, "")],
    ["without `messaging: true`", (context) => context.send(Silent, "a")],
    ["Add both groups to `links`", (context) => context.send(Elsewhere, "a")],
    ["argument 1: Too small", (context) => context.send(Wallet, "a").charge(-1)],
    ["arguments[0]", (context) => context.send(Wallet, "a").keep(() => 1)],
    ["the limit is 65536", (context) => context.send(Wallet, "a").keep("x".repeat(65_536))],
    ["not a query", (context) => context.send(Wallet, "a").read()],
    ["needs a method with @Command()", (context) => context.send(Wallet, "a").helper()],
    ["`after` or `at`, not both", (context) => context.send(Wallet, "a", { after: 1, at: 1 })],
    ["needs a `name`", (context) => context.send(Wallet, "a", { every: "1s" })],
    ["at least 100 ms", (context) => context.send(Wallet, "a", { every: 0, name: "n" })],
    ['got "1 month"', (context) => context.send(Wallet, "a", { after: "1 month" as Duration })],
    ["got an invalid Date", (context) => context.send(Wallet, "a", { at: new Date(Number.NaN) })],
    ["no option `delay`", (context) => context.send(Wallet, "a", { delay: 5 } as SendOptions)],
    ["a timer's name must be", (context) => context.cancel("")],
    ["the event has", (context) => context.emit("x".repeat(65_536))],
  ])("throws an error that says %j, and sends nothing", (text, body) => {
    expect(run(body)).toMatchObject({ actions: [], error: expect.stringContaining(text) })
  })

  it("throws once one command has sent 64 MiB, except under earlier rules", () => {
    const text = "x".repeat(65_000)
    script = (context) => {
      for (let sent = 0; sent < 1040; sent++) context.send(Wallet, "a").keep(text)
    }
    const { actions, error } = execute("Order", "run", [])
    expect([actions?.length, error]).toEqual([1032, expect.stringContaining("67108864 bytes in all")])
    expect(execute("Order", "run", [], undefined, 3).actions?.length).toBe(1040)
  })

  it("is refused in a query, and in a class without messaging", () => {
    expect(run((context) => context.emit(1), "Order", "look").error).toContain("Order/look is a query")
    expect(run((context) => context.send(Wallet, "a"), "Silent").error).toContain("Add `messaging: true`")
  })

  it("cannot add a message to a later command", () => {
    let kept: ((value: unknown) => void) | undefined
    run((context) => void (kept ??= context.send(Wallet, "a").keep))
    expect(() => kept?.(1)).toThrow("after its command had ended")
  })

  it("is refused as nondeterministic if two runs send different messages", () => {
    let count = 0
    const { actions, outcome } = run((context) => context.send(Wallet, "a").keep(count++))
    expect(actions).toBeUndefined()
    expect(outcome).toMatchObject({
      reason: "Nondeterminism",
      detail: expect.stringContaining("different messages"),
    })
  })
})

describe("a received message", () => {
  const from = (group: string, type: string): ReceivedMessage => ({
    id: "m1",
    sender: { group, type, key: "k:1" },
    kind: "recurring",
    missed: 2,
  })

  it("shows its id, its sender and its missed periods in the context", () => {
    script = (context) => context.emit([context.id, context.caller, context.callerName, context.missed])
    const { actions } = execute("Order", "run", [], from("bank", "Wallet"))
    expect(actions).toEqual([{ _tag: "Emit", event: encode(["m1", "bank:Wallet:k:1", "bank:Wallet", 2]) }])
  })

  it.each([
    ["shop", "Order", "Returned"],
    ["audit", "Anything", "Returned"],
    ["bank", "Refund", "Returned"],
    ["shop", "Cart", "Refused"],
    ["backoffice", "Order", "Refused"],
  ])("from %s:%s is checked against `allow`: %s", (group, type, tag) => {
    expect(execute("Wallet", "charge", [1], from(group, type)).outcome?._tag).toBe(tag)
  })

  it("is checked against the receiver's own schemas", () => {
    expect(execute("Wallet", "charge", [-1], from("shop", "Order")).outcome).toMatchObject({
      reason: "InvalidArgument",
    })
  })
})

describe("a parameter after those with schemas", () => {
  @Replicated({ name: "Uses", version: 1, mode, messaging: true })
  class Uses {
    @Command({ args: [] })
    sends(c: ActorContext): void {
      c.send(Wallet, "a").keep(1)
    }

    @Command({ args: [] })
    deletes(context: ActorContext): void {
      context.delete()
    }

    @Command({ args: [] })
    counts({ missed }: ActorContext): number {
      return missed
    }

    @Command()
    takesMap(tags: Map<string, number>): boolean {
      return tags.delete("old")
    }

    @Command()
    takesOptions(options: { send: boolean }): boolean {
      return options.send
    }
  }

  it("is the context if it is used like one, which data with the same property names is not", () => {
    const taken = [...defineActor(Uses).members.values()].filter(
      ({ lastParameter }) => lastParameter !== "argument",
    )
    expect(taken.map(({ name }) => name)).toEqual(["sends", "deletes", "counts"])
  })
})

describe("a class", () => {
  function classWith(options: Partial<ReplicatedOptions>): ActorClass {
    @Replicated({ name: "Some", version: 1, mode, ...options })
    class Some extends Silent {}
    return Some
  }

  it.each<[string, Partial<ReplicatedOptions>]>([
    ["no single order", { mode: plainMode, messaging: true }],
    [
      "because it forgets",
      { mode: { ...mode, messaging: { refusal: "it forgets" } }, expiresAfter: "1 day" },
    ],
    ["Add `messaging: true`", { expiresAfter: "1 day" }],
    ["positive duration", { messaging: true, expiresAfter: "soon" as Duration }],
    ["built-in class", { name: "lockstep/Outbox" }],
  ])("is refused with %j", (text, options) => {
    expect(() => defineActor(classWith(options))).toThrow(text)
  })
})

it.each([
  ["90 days", 7_776_000_000],
  ["1.5h", 5_400_000],
  [" 10 Minutes ", 600_000],
  ["2 secs", 2000],
  [0.2, 1],
  ["10m", undefined], // minutes or months
  ["1,5 hours", undefined],
  ["100", undefined],
  [Number.POSITIVE_INFINITY, undefined],
  [5n, undefined],
])("reads the duration %s as %s ms", (duration, ms) => {
  expect(millisecondsOf(duration)).toBe(ms)
})
