import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import * as Schema from "effect/Schema"
import * as v from "valibot"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import * as mini from "zod/mini"
import type { ApiMethod } from "../../src/description/api.ts"
import { jsonFromText } from "../../src/description/text.ts"
import { argumentsFromJson } from "../../src/dynamic/arguments.ts"
import { apiClassOf } from "../../src/description/declaration.ts"
import { describeClasses, encodeDescription } from "../../src/description/description.ts"
import { type Json, toJson } from "../../src/description/json.ts"
import { argumentSchemaOf, resultSchemaOf } from "../../src/description/schema/convert.ts"

type Standard = Parameters<typeof argumentSchemaOf>[0]
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const effect = Schema.toStandardSchemaV1

function methodOf(standard: Standard): ApiMethod {
  const { schema, isOptional } = argumentSchemaOf(standard)
  const parameters = [{ name: "order", schema, isOptional }]
  return {
    name: "m",
    target: "A/m",
    kind: "command",
    isAsynchronous: false,
    parameters,
    transforms: [],
    result: {},
  }
}

const ORDER = {
  id: 5n,
  at: new Date(0),
  code: "AB",
  lines: [{ count: 2 }],
  tags: new Set(["a"]),
  prices: new Map([["a", 1]]),
  photo: new Uint8Array([1]),
  state: "open",
  pair: ["a", null],
}

const ORDERS: Readonly<Record<string, Standard>> = {
  zod: z.object({
    id: z.bigint().positive(),
    at: z.date(),
    code: z
      .string()
      .regex(/^[a-z]*$/i)
      .min(2),
    lines: z.array(z.object({ count: z.number().int().positive() })).min(1),
    tags: z.set(z.string()),
    prices: z.map(z.string(), z.number()),
    photo: z.instanceof(Uint8Array),
    state: z.enum(["open", "paid"]),
    pair: z.tuple([z.string(), z.number().nullable()]),
    note: z.string().default(() => crypto.randomUUID()),
  }),
  effect: effect(
    Schema.Struct({
      id: Schema.BigInt.check(Schema.isGreaterThanBigInt(0n)),
      at: Schema.Date,
      code: Schema.String.check(Schema.isPattern(/^[a-z]+$/i), Schema.isNonEmpty()),
      lines: Schema.Array(Schema.Struct({ count: Schema.Int.check(Schema.isGreaterThan(0)) })).check(
        Schema.isMinLength(1),
      ),
      tags: Schema.ReadonlySet(Schema.String),
      prices: Schema.ReadonlyMap(Schema.String, Schema.Number),
      photo: Schema.Uint8Array,
      state: Schema.Literals(["open", "paid"]),
      pair: Schema.Tuple([Schema.String, Schema.NullOr(Schema.Number)]),
      note: Schema.optional(Schema.String),
    }),
  ),
  valibot: v.object({
    id: v.pipe(v.bigint(), v.minValue(1n)),
    at: v.date(),
    code: v.pipe(v.string(), v.regex(/^[a-z]+$/i), v.minLength(2)),
    lines: v.pipe(v.array(v.object({ count: v.pipe(v.number(), v.integer(), v.gtValue(0)) })), v.nonEmpty()),
    tags: v.set(v.string()),
    prices: v.map(v.string(), v.number()),
    photo: v.instance(Uint8Array),
    state: v.picklist(["open", "paid"]),
    pair: v.tuple([v.string(), v.nullable(v.number())]),
    note: v.optional(v.string()),
  }),
}

describe.each(Object.entries(ORDERS))("a schema of %s", (_, standard) => {
  const method = methodOf(standard)

  it("accepts the JSON form of a valid value, and has the same description each time", async () => {
    expect(await standard["~standard"].validate(ORDER)).not.toHaveProperty("issues", expect.anything())
    expect(await argumentsFromJson(method, { order: toJson(ORDER) })).toStrictEqual([ORDER])
    expect(methodOf(standard)).toEqual(method)
  })

  it.each([
    [{ id: 5 }, 'order.id must be a bigint, such as {"$bigint":"12"}'],
    [{ id: 0n }, "order.id.$bigint must be > 0"],
    [{ at: "2030-01-01" }, "order.at must be a Date"],
    [{ code: "" }, "order.code must NOT have fewer than"],
    [{ code: undefined }, "order.code is missing"],
    [{ lines: [] }, "order.lines must NOT have fewer than 1 items"],
    [{ lines: [{ count: 1.5 }] }, "order.lines[0].count must be an integer"],
    [{ lines: [{ count: 0 }] }, "order.lines[0].count must be > 0"],
    [{ tags: new Set([1]) }, "order.tags.$set[0] must be a string"],
    [{ prices: new Map([["a", "1"]]) }, "order.prices.$map[0][1] must be a number"],
    [{ state: "lost" }, /order.state must be "open",? or "paid"/],
    [{ pair: ["a", "b"] }, "order.pair[1] must be a number, or null"],
    [{ noet: "" }, "order.noet is not a known field"],
  ])("refuses %o", async (change, message) => {
    await expect(argumentsFromJson(method, [toJson({ ...ORDER, ...change })])).rejects.toThrow(message)
  })
})

describe("a schema", () => {
  const Tree: z.ZodType = z.object({ name: z.string(), children: z.array(z.lazy(() => Tree)) })
  const Nested: Schema.Codec<unknown> = Schema.Struct({
    name: Schema.String,
    children: Schema.Array(Schema.suspend(() => Nested)),
  })
  const Lazy: v.GenericSchema = v.object({ name: v.string(), children: v.array(v.lazy(() => Lazy)) })

  it.each([Tree, effect(Nested), Lazy])("may be recursive (%#)", async (standard) => {
    const tree = (name: Json): Json => [{ name: "a", children: [{ name, children: [] }] }]
    expect(await argumentsFromJson(methodOf(standard), tree("b"))).toEqual(tree("b"))
    await expect(argumentsFromJson(methodOf(standard), tree(1))).rejects.toThrow(
      "order.children[0].name must be a string",
    )
  })

  it.each([
    z.object({ a: z.string().trim() }),
    z.object({ a: z.string().transform(Number) }),
    effect(Schema.Struct({ a: Schema.FiniteFromString })),
    v.object({ a: v.pipe(v.string(), v.transform(Number), v.minValue(3)) }),
  ])("that transforms describes its input, and needs the replicas to run it (%#)", (standard) => {
    const schema = {
      type: "object",
      properties: { a: { type: "string" } },
      required: ["a"],
      additionalProperties: false,
    }
    expect(argumentSchemaOf(standard)).toEqual({ schema, isOptional: false, needsWholeSchema: true })
  })

  it("with an asynchronous check is refused, by the gateway and by the replicas", async () => {
    const checked = z.string().refine(async () => true)
    for (const schema of [checked, checked.trim(), z.object({ checked })]) {
      expect(argumentSchemaOf(schema).needsWholeSchema).toBe(true)
      await expect(argumentsFromJson(methodOf(schema), ["a"])).rejects.toThrow(
        "order has an asynchronous check or transform",
      )
    }
  })

  it("of a Buffer needs the replicas to run it, because they skip its union otherwise", () => {
    const photo = z.union([z.instanceof(Buffer), z.string().refine((url) => url.startsWith("https:"))])
    expect(argumentSchemaOf(photo).needsWholeSchema).toBe(true)
  })

  it("names the problem in the member of a union that was meant", async () => {
    const member = (kind: string) => z.object({ kind: z.literal(kind), [kind]: z.number() })
    const method = methodOf(z.union([member("card"), member("cash")]))
    await expect(argumentsFromJson(method, [{ kind: "cash", cash: "1" }])).rejects.toThrow(
      "order.cash must be a number",
    )
    await expect(argumentsFromJson(method, [{ kind: "cash" }])).rejects.toThrow("order.cash is missing")
    await expect(argumentsFromJson(method, [{ kind: "gold" }])).rejects.toThrow(
      'order.kind must be "card", or "cash"',
    )
  })

  it("admits the fields of both members of an intersection, a decimal step, and a pattern without Unicode mode", async () => {
    const both = z
      .object({ a: z.number().multipleOf(0.01) })
      .and(z.object({ b: z.string().regex(new RegExp("^\\_$")) }))
    expect(await argumentsFromJson(methodOf(both), [{ a: 0.07, b: "_" }])).toHaveLength(1)
    await expect(argumentsFromJson(methodOf(both), [{ a: 1, b: "x" }])).rejects.toThrow("order.b must match")
  })

  it("of Zod Mini or another library is described as far as it can be", () => {
    const validate = (value: unknown) => (value === undefined ? { issues: [] } : { value })
    const other = {
      version: 1,
      vendor: "other",
      validate,
      jsonSchema: { input: () => ({ $schema: "x", type: "string" }) },
    } as const
    expect(argumentSchemaOf(mini.array(mini.string())).schema).toEqual({
      type: "array",
      items: { type: "string" },
    })
    expect(argumentSchemaOf({ "~standard": other })).toEqual({
      schema: { type: "string" },
      isOptional: false,
      needsWholeSchema: true,
    })
  })

  it("of a result does not become optional through a fallback", () => {
    expect(resultSchemaOf(z.number().catch(0))).toEqual({ type: "number" })
  })

  it("of a result admits other fields, because no caller has removed them", () => {
    expect(resultSchemaOf(z.object({}))).toEqual({ type: "object" })
  })
})

describe("a method without schemas", () => {
  @Replicated({ name: "Plain", version: 1, mode })
  class Plain {
    last: unknown = 0

    @Command({ allow: ["shop"] })
    pay(amount: number, /* a, b */ note: unknown, context: ActorContext): string {
      this.last = [amount, note, context.now]
      return ""
    }

    @Command()
    move({ x }: { x: number }, { now }: ActorContext): void {
      this.last = x + now
    }

    @Query()
    find(item: { id: string }): boolean {
      return item.id === this.last
    }
  }
  const [pay, move, find] = describeClasses([Plain]).flatMap((one) => apiClassOf(one, "main").methods) as [
    ApiMethod,
    ApiMethod,
    ApiMethod,
  ] // as declared

  it("has the parameters of its source, without the context", () => {
    const namesOf = ({ parameters }: ApiMethod) =>
      parameters?.map(({ name, isOptional }) => name + (isOptional ? "?" : ""))
    expect([pay, move, find].map(namesOf)).toEqual([["amount", "note"], ["arg0"], ["item"]])
  })

  it("is described in bytes that never change", () => {
    expect(encodeDescription([Plain]).toString()).toMatchInlineSnapshot(
      `"{"format":1,"classes":[{"name":"Plain","version":1,"mode":{"kind":"state-machine","quorum":2,"rules":{"faults":1,"faultModel":"byzantine"},"reads":["linearizable"]},"methods":[{"name":"pay","kind":"command","isAsynchronous":false,"allow":["shop"],"parameters":[{"name":"amount","schema":{"type":"number"},"isOptional":false},{"name":"note","schema":{},"isOptional":false}],"result":{"type":"string"}},{"name":"move","kind":"command","isAsynchronous":false,"parameters":[{"name":"arg0","schema":{},"isOptional":false}],"result":{}},{"name":"find","kind":"query","isAsynchronous":false,"parameters":[{"name":"item","schema":{},"isOptional":false}],"result":{"type":"boolean"}}],"messaging":false}]}"`,
    )
  })

  it.each([
    [{ amount: 1 }, "note is missing"],
    [{ amount: "1", note: 1 }, "amount must be a number"],
    [{ amount: 1, note: 1, context: {} }, "context is not a parameter; the method takes amount, note"],
    [[1, 2, { now: 0 }], "[2] is one argument too many"],
    [JSON.parse('{"__proto__":{"amount":1}}'), "__proto__ is not a parameter"],
    [null, "the value must be an object"],
    [undefined, "amount is missing"],
  ])("refuses the arguments %j", async (body: Json | undefined, message) => {
    await expect(argumentsFromJson(pay, body)).rejects.toThrow(`Plain/pay: ${message}`)
  })
})

it.each([
  [z.string(), "007", "007"],
  [z.string(), '"a"', '"a"'],
  [z.string().nullable(), "null", null],
  [z.number(), "7", 7],
  [z.any(), "007", "007"],
  [z.any(), '{"a":1}', { a: 1 }],
  [z.union([z.string(), z.number()]), "7", 7],
])("text is read by its parameter's schema (%#)", (standard, text, json) => {
  expect(jsonFromText(methodOf(standard).parameters?.[0], text)).toEqual(json)
})
