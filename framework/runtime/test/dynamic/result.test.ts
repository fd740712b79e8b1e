import * as Schema from "effect/Schema"
import * as v from "valibot"
import { expect, it } from "vitest"
import { z } from "zod"
import { resultSchemaOf } from "../../src/description/schema/convert.ts"
import { declaredResultOf } from "../../src/dynamic/result.ts"

type Standard = Parameters<typeof resultSchemaOf>[0]

const effect = Schema.toStandardSchemaV1
const [User, ada] = [z.object({ name: z.string() }), { name: "Ada", hash: "secret" }]
const Tree: z.ZodType = z.object({
  name: z.string(),
  get children() {
    return z.array(Tree).optional()
  },
})
const Member = z.discriminatedUnion("role", [
  z.object({ role: z.literal("admin"), name: z.string(), hash: z.string() }),
  z.object({ role: z.literal("guest"), name: z.string() }),
])
const members = [
  { role: "admin", ...ada },
  { role: "guest", ...ada },
]

const declared = (standard: Standard, value: unknown) =>
  declaredResultOf("User/profile", resultSchemaOf(standard), value)

it.each<[string, Standard, unknown]>([
  [
    "nested objects",
    z.object({ owner: User.nullable(), none: z.object({}) }),
    { owner: ada, none: ada, ada },
  ],
  ["an array", z.array(User.optional()).max(5), [ada, undefined]],
  ["a tuple", z.tuple([z.int(), User], User), [1, ada, ada]],
  ["a record", z.record(z.string(), User), { a: ada, $set: ada }],
  ["a Map and a Set", z.map(User, z.set(User)), new Map([[ada, new Set([ada])]])],
  ["a discriminated union", z.array(Member), members],
  [
    "the first member that matches",
    z.union([z.object({ name: z.email() }), z.object({ hash: z.string() })]),
    ada,
  ],
  ["a union of kinds", z.array(z.union([z.date(), z.array(User), User])), [new Date(0), [ada], ada]],
  ["an intersection", z.object({ a: User }).and(z.object({ b: z.int() })), { a: ada, b: 1, c: ada }],
  ["a recursive object", Tree, { ...ada, children: [{ ...ada, children: [ada] }] }],
  ["a loose object", z.looseObject({ owner: User }), { owner: ada, other: ada }],
  ["any value", z.object({ any: z.any(), json: z.json() }), { any: ada, json: [ada], ada }],
  ["a field named like a built-in one", User, JSON.parse('{"name":"a","constructor":1,"__proto__":{}}')],
  ["Valibot", v.tuple([v.object({ name: v.string() })]), [ada, ada]],
  ["Effect", effect(Schema.Array(Schema.NullOr(Schema.Struct({ name: Schema.String })))), [ada, null]],
])("a call by name gets what a typed client gets of %s", async (_, standard, value) => {
  const typed = await standard["~standard"].validate(value)
  expect({ value: await declared(standard, value) }).toEqual({ value: Object(typed).value })
  expect(typed.issues).toBeUndefined()
})

it.each<[Standard, unknown, unknown]>([
  [z.strictObject({ name: z.string() }), ada, { name: "Ada" }],
  [z.partialRecord(z.enum(["name"]), z.string()), ada, { name: "Ada" }],
  [z.void(), "secret", undefined],
])("drops what a typed client would reject (%#)", async (standard, value, expected) => {
  expect(await declared(standard, value)).toEqual(expected)
})

it.each<[Standard, unknown]>([
  [z.string(), ada],
  [z.object({ name: z.enum(["a", "b"]).nullable() }), { name: ada }],
  [z.array(User), ada],
  [z.record(z.string(), z.any()), new Map([["a", ada]])],
  [Member, { role: "other", ...ada }],
])("withholds a result of another shape (%#)", async (standard, value) => {
  await expect(declared(standard, value)).rejects.toThrow("User/profile was executed, but its result")
})

class Person extends Schema.Class<Person>("Person")({ name: Schema.String }) {}

const Morph = {
  "~standard": {
    ...User["~standard"],
    vendor: "other",
    jsonSchema: { input: () => ({ type: "object" }), output: () => ({ type: "string" }) },
  },
}

it.each<[string, Standard, true | undefined]>([
  ["a transform of Zod", z.object({ card: z.string().transform((card) => card.slice(-4)) }), true],
  ["a pipe of Zod", z.looseObject({ name: z.string() }).pipe(User), true],
  [
    "a transform of Valibot",
    v.pipe(
      v.string(),
      v.transform((card) => card.slice(-4)),
    ),
    true,
  ],
  ["a second schema in Valibot", v.pipe(v.looseObject({}), v.object({})), true],
  ["a transformation of Effect", effect(Schema.Struct({ cents: Schema.NumberFromString })), true],
  ["another library's different output", Morph, true],
  ["a class of Effect", effect(Person), undefined],
  ["checks and defaults", z.object({ name: z.string().min(1).default("Ada") }), undefined],
])("the description tells whether %s may hide a part of a result", (_, standard, mark) => {
  expect(resultSchemaOf(standard)["x-transforms"]).toBe(mark)
})
