import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as v from "valibot"
import { expect, it } from "vitest"
import { z } from "zod"
import type { ApiMethod } from "../../src/description/api.ts"
import { toJson } from "../../src/description/json.ts"
import { argumentSchemaOf } from "../../src/description/schema/convert.ts"
import { jsonFromText } from "../../src/description/text.ts"
import { argumentsFromJson } from "../../src/dynamic/arguments.ts"

type Standard = Parameters<typeof argumentSchemaOf>[0]
const effect = Schema.toStandardSchemaV1

function methodOf(standard: Standard): ApiMethod {
  const parameters = [{ name: "value", ...argumentSchemaOf(standard) }]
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

const split = (given: unknown) => (typeof given === "string" ? given.split(",") : (given ?? []))

const ZOD: Readonly<Record<string, z.ZodType>> = {
  step: z.number().multipleOf(0.01),
  "coerced date": z.coerce.date(),
  "coerced bigint": z.coerce.bigint(),
  "coerced number": z.coerce.number().int().min(1).nullable(),
  preprocess: z.preprocess(split, z.array(z.string())),
  catch: z.number().catch(0),
  trim: z
    .string()
    .trim()
    .toLowerCase()
    .max(2)
    .regex(/^[a-z]+$/),
  "pattern of units": z.string().regex(/^..$/),
  "pattern of letters": z.string().regex(/^\p{L}+$/u),
  length: z.string().length(2),
  suffix: z.string().endsWith("b"),
  infix: z.string().includes("b", { position: 1 }),
  ipv6: z.ipv6(),
  cidrv6: z.cidrv6(),
  url: z.url().max(16),
  emoji: z.emoji(),
  base64: z.base64(),
  base64url: z.base64url(),
  time: z.iso.datetime({ offset: true }),
  "boolean text": z.stringbool(),
  "described option": z.number().optional().describe("a").nullable(),
  record: z.record(z.string(), z.number().optional()),
  "record by number": z.record(z.number(), z.number()),
  "loose record": z.looseRecord(z.string().regex(/^x/), z.string()),
  tuple: z.tuple([z.string(), z.number().default(1)]),
  literal: z.literal([0, 5n, null, Infinity]),
  json: z.json(),
  success: z.success(z.string()),
}

const VALIBOT: Readonly<Record<string, v.GenericSchema>> = {
  number: v.number(),
  step: v.pipe(v.number(), v.multipleOf(0.5)),
  fallback: v.fallback(v.number(), 0),
  length: v.pipe(v.string(), v.length(2)),
  "nested trim": v.pipe(v.pipe(v.string(), v.trim()), v.maxLength(2)),
  conversion: v.pipe(v.unknown(), v.transform(split), v.array(v.string())),
  tuple: v.strictTuple([v.string(), v.optional(v.number())]),
  "bound of a union": v.pipe(v.union([v.number(), v.bigint()]), v.minValue<number | bigint, 1n>(1n)),
  emoji: v.pipe(v.string(), v.emoji()),
}

const EFFECT: Readonly<Record<string, Schema.Codec<unknown, unknown>>> = {
  number: Schema.Number,
  step: Schema.Finite.check(Schema.isMultipleOf(0.01)),
  length: Schema.String.check(Schema.isMinLength(2), Schema.isMaxLength(2)),
  trim: Schema.Trim.check(Schema.isMaxLength(2)),
  trimmed: Schema.Trimmed,
  "number text": Schema.FiniteFromString,
  "optional number text": Schema.optional(Schema.FiniteFromString),
  default: Schema.Number.pipe(Schema.withDecodingDefault(Effect.succeed(1))),
  catch: Schema.Number.pipe(Schema.catchDecoding(() => Effect.succeedSome(0))),
  record: Schema.Record(Schema.String, Schema.Number).check(Schema.isMinProperties(1)),
  json: Schema.Json,
}

const VALUES: ReadonlyArray<unknown> = [
  [undefined, null, true, 0, -0, 1, 0.07, 8_388_608.04, 1e300, Number.NaN, Infinity, 5n, new Date(0)],
  ["", "7", "ab", " AB ", "\nb", "a\nb", "😀", "é", "yes", "red,blue", "AQI=", "AQI", "9007199254740993"],
  ["2030-01-31T12:00:00+01:00", "::ffff:1.2.3.4", "::ffff:1.2.3.4/96", "  http://a.example "],
  [[], ["a"], ["a", 1], {}, { 1: 1 }, { $set: 1 }, { a: undefined }],
].flat()

it.each([
  ...Object.entries(ZOD).map(([name, field]) => ["Zod", name, field, z.object({ field })] as const),
  ...Object.entries(VALIBOT).map(([name, field]) => ["Valibot", name, field, v.object({ field })] as const),
  ...Object.entries(EFFECT).map(
    ([name, field]) => ["Effect", name, effect(field), effect(Schema.Struct({ field }))] as const,
  ),
])("a call by name may have every value that a schema of %s accepts: %s", async (_, __, alone, object) => {
  for (const [standard, values] of [
    [alone, VALUES],
    [object, [{}, ...VALUES.map((field) => ({ field }))]],
  ] as const) {
    const [method, accepted, arrived]: [ApiMethod, Array<unknown>, Array<unknown>] = [
      methodOf(standard),
      [],
      [],
    ]
    for (const value of values) {
      if ((await standard["~standard"].validate(value)).issues !== undefined) continue
      accepted.push([value])
      arrived.push(await argumentsFromJson(method, [toJson(value, { exact: true })]).catch(String))
    }
    expect(accepted).not.toEqual([])
    expect(arrived).toEqual(accepted)
  }
})

it("a value that is plainly wrong is still refused with its path", async () => {
  const method = methodOf(z.object({ due: z.coerce.date(), price: z.number().multipleOf(0.01) }))
  await expect(argumentsFromJson(method, [{ due: "2030", price: 8_388_608.045 }])).rejects.toThrow(
    "value.price must be multiple of 0.01",
  )
  await expect(argumentsFromJson(method, [{ price: 1 }])).rejects.toThrow("value.due is missing")
})

it("nothing is left to replicas that cannot check it", async () => {
  const { transforms: _, ...withoutArgs } = methodOf(z.number())
  const asynchronous = methodOf(
    v.pipeAsync(
      v.number(),
      v.checkAsync(async () => true),
    ),
  )
  await expect(argumentsFromJson(withoutArgs, [{ $number: "NaN" }])).rejects.toThrow("must be a number")
  await expect(argumentsFromJson(asynchronous, [1])).rejects.toThrow("has an asynchronous check")
})

it("long strings and bytes are checked in linear time", async () => {
  const method = methodOf(z.tuple([z.string().endsWith("b"), z.instanceof(Uint8Array)]))
  const value = [`${"a".repeat(1e6)}\nb`, new Uint8Array(1e6)]
  expect(await argumentsFromJson(method, [toJson(value)])).toHaveLength(1)
})

it.each([
  [z.bigint().nullable(), "9007199254740993", { $bigint: "9007199254740993" }],
  [z.bigint(), '{"$bigint":"5"}', { $bigint: "5" }],
  [z.instanceof(Uint8Array), "null", { $bytes: "null" }],
  [z.coerce.bigint(), "9007199254740993", { $bigint: "9007199254740993" }],
  [z.coerce.date(), "2030-01-31", "2030-01-31"],
  [z.coerce.date(), "0", 0],
  [z.number().catch(0), " 5", 5],
  [z.coerce.number(), "007", "007"],
  [z.preprocess(split, z.array(z.string())), "red,blue", "red,blue"],
])("text needs no tag, and reaches a schema that coerces (%#)", (standard, text, json) => {
  expect(jsonFromText(methodOf(standard).parameters?.[0], text)).toEqual(json)
})
