import {
  type ActorClass,
  type ActorContext,
  Command,
  classUnder,
  defineActor,
  KEYS_METHOD,
  Replicated,
  schemaWarnings,
} from "@lockstep/actor"
import { bytesOf, decode } from "@lockstep/core"
import { assert, describe, expect, it } from "vitest"
import { z } from "zod"
import { decodeResult, encodeArguments } from "../src/arguments.ts"
import { mode, returned, Stage } from "./stage.ts"

type Method = (...args: Array<never>) => unknown
const echo = (value: unknown): unknown => value

/** Returns the last of a chain of classes, each of which declares `grant`. */
function chainOf(...levels: ReadonlyArray<readonly [object, Method?]>): ActorClass {
  let last: ActorClass = class Root {
    count = 0
  }
  for (const [options, value = echo] of levels) {
    last = class Account extends last {}
    Object.defineProperty(last.prototype, "grant", { value })
    Reflect.apply(Reflect.apply(Command, undefined, [options]), undefined, [last.prototype, "grant"])
  }
  Replicated({ name: "Account", version: 1, mode })(last)
  return last
}

function grant(actorClass: ActorClass, value: unknown, semantics?: number, method = "grant") {
  return Object.assign(new Stage("guarded", actorClass), { semantics }).call(actorClass, method, value)
}

describe("an override", () => {
  const [allow, args] = [["backoffice"], [z.number().positive()]]

  it.each([
    [{ allow }, "`allow` list"],
    [{ args }, "argument 1"],
  ])("inherits from rules 5 on (%#)", (options, reason) => {
    const Savings = chainOf([options], [{}], [{ allow: undefined }])
    expect(grant(Savings, -5)).toMatchObject({ detail: expect.stringContaining(reason) })
    for (const semantics of [2, 3, 4]) expect(grant(Savings, -5, semantics)).toEqual(returned(-5))
    expect(classUnder(2, defineActor(Savings)).semantics).toBe(2)
  })

  it("restricts the listing of keys from rules 5 on", () => {
    const Savings = chainOf([{ allow }], [{}])
    expect(grant(Savings, null, 5, KEYS_METHOD.name)).toMatchObject({
      detail: expect.stringContaining("`allow` list"),
    })
    expect(grant(Savings, null, 4, KEYS_METHOD.name)).not.toMatchObject({
      detail: expect.stringContaining("`allow` list"),
    })
  })

  it("can opt out, also for its own overrides", () => {
    const Open = chainOf([{ allow, args }], [{ allow: "anyone", args: [z.number()] }], [{}])
    expect(grant(Open, -5)).toEqual(returned(-5))
  })

  it.each<Method>([(cents = 1) => cents, (cents: number, context: ActorContext) => cents * context.seq])(
    "inherits schemas as %s",
    (method) => {
      const Savings = chainOf([{ args }], [{}, method])
      expect([grant(Savings, 5), grant(Savings, -5)]).toMatchObject([
        returned(5),
        { reason: "InvalidArgument" },
      ])
    },
  )

  it("keeps the properties that inherited schemas do not know", () => {
    const [schema, value] = [z.object({ cents: z.number() }), { cents: 1, rate: 2 }]
    const Savings = chainOf([{ args: [schema], returns: schema }], [{}])
    const member = defineActor(Savings).members.get("grant")
    assert(member)
    const sent = encodeArguments(member, [value])
    expect(sent instanceof Promise || decode(bytesOf(sent))).toEqual([value])
    expect([grant(Savings, value), decodeResult(member, value)]).toEqual([returned(value), value])
    expect(() => decodeResult(member, {})).toThrow("does not match")
  })

  it.each<[string, z.ZodType, Method]>([
    ["parameters differ", z.number(), (cents, note) => [cents, note]],
    ["parameters differ", z.number(), (context: ActorContext) => context.now],
    ["may transform", z.number().transform((euros) => euros * 100), echo],
    ["may transform", z.coerce.number(), echo],
    ["has a default", z.object({ cents: z.number().default(1) }), echo],
  ])("inherits only `allow`, and warns: %s", (reason, schema, method) => {
    const definition = defineActor(chainOf([{ allow, args: [schema] }], [{}, method]))
    expect(definition.members.get("grant")).toMatchObject({ args: undefined, allow: new Set(allow) })
    expect(schemaWarnings(definition)).toEqual([expect.stringContaining(reason)])
  })
})
