import { Command, defineActor, type Determinism, Replicated, schemaWarnings } from "@lockstep/actor"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import { Schema } from "effect"
import * as v from "valibot"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { Admission } from "../src/admission.ts"
import { mode, returned, Stage, START_MS } from "./stage.ts"

function echoOf(schema: StandardSchemaV1, determinism: Determinism = "guarded") {
  @Replicated({ name: "Echo", version: 1, mode })
  class Echo {
    @Command({ args: [schema] })
    echo(value: unknown): unknown {
      return Array.isArray(value) ? value.push(0) : value
    }
  }
  const stage = new Stage(determinism, Echo)
  return {
    Echo,
    stage,
    send: (...args: Array<unknown>) => stage.call(Echo, "echo", ...args),
    warnings: schemaWarnings(defineActor(Echo)),
  }
}

const refused = { _tag: "Refused", reason: "InvalidArgument" }
const effect = Schema.toStandardSchemaV1
const Positive = Schema.Number.check(Schema.isGreaterThan(0))
const isFuture = (ms: number): boolean => ms > Date.now()
const future = z.number().refine(isFuture)
const double = z
  .int()
  .max(5)
  .transform((n) => n * 2)
const Tree: z.ZodType = z.object({
  n: z.int(),
  get next() {
    return Tree.optional()
  },
})
const Shape = z.discriminatedUnion("is", [
  z.object({ is: z.literal("dot") }),
  z.object({ is: z.literal("line"), n: z.int() }),
])

describe("replica-side validation", () => {
  it.each<[string, StandardSchemaV1, unknown, unknown]>([
    ["a refinement", z.int().refine((n) => n % 2 === 0), 2, 3],
    ["a custom type", z.custom((n) => n === 1 || undefined), 1, 2],
    [
      "a default that its own check refuses",
      z.object({ a: z.string().min(2).default("") }),
      { a: "" },
      { a: "x" },
    ],
    ["a recursive object", Tree, { n: 1, next: { n: 2 } }, { n: 1, next: { n: "2" } }],
    ["a lazy schema", z.json(), { a: [1] }, { a: [1n] }],
    ["a discriminated union", Shape, { is: "line", n: 1 }, { is: "line" }],
    ["a record", z.record(z.enum(["a"]), z.email()), { a: "a@example.com" }, { a: "a" }],
    ["an Effect schema", effect(Schema.Struct({ n: Positive })), { n: 1 }, { n: -1 }],
    ["a Valibot schema", v.object({ n: v.pipe(v.number(), v.minValue(1)) }), { n: 1 }, { n: -1 }],
  ])("enforces %s", (_, schema, good, bad) => {
    const { send, warnings } = echoOf(schema)
    expect(send(good)).toEqual(returned(good as never))
    expect(send(bad)).toMatchObject(refused)
    expect(warnings).toEqual([])
  })

  it.each<[string, StandardSchemaV1, unknown, unknown]>([
    ["a transformed field", z.object({ a: double, b: z.int() }), { a: 10, b: 1 }, { a: 10 }],
    ["a transform before a pipe", double.pipe(z.int().positive()), 10, -2],
    ["trimming", z.string().min(3).trim().max(4), "a", "abcde"],
    ["a codec", z.codec(z.string(), z.int(), { decode: Number, encode: String }), 1, "1"],
    [
      "an Effect transformation",
      effect(Schema.Struct({ a: Schema.NumberFromString, n: Positive })),
      { a: 1, n: 1 },
      { a: 1, n: -1 },
    ],
  ])("checks the output of %s, and warns", (_, schema, output, bad) => {
    const { send, warnings } = echoOf(schema)
    expect(send(output)).toEqual(returned(output as never))
    expect(send(bad)).toMatchObject(refused)
    expect(warnings).toEqual([
      expect.stringContaining("Echo/echo, argument 1: replicas cannot enforce a transform"),
    ])
  })

  it.each<[string, StandardSchemaV1]>([
    ["a union with a transform", z.xor([double, z.int().min(6)])],
    [
      "a Valibot transform",
      v.pipe(
        v.number(),
        v.transform((n) => n * 2),
      ),
    ],
    [
      "an unknown library",
      { "~standard": { version: 1, vendor: "own", validate: (n) => ({ value: Number(n) * 2 }) } },
    ],
  ])("leaves %s to the caller, and warns", (_, schema) => {
    const { send, warnings } = echoOf(schema)
    expect(send(10)).toEqual(returned(10))
    expect(warnings).toHaveLength(1)
  })

  it.each<[string, StandardSchemaV1]>([
    ["Zod", future],
    ["Valibot", v.pipe(v.number(), v.check(isFuture))],
    ["Effect", effect(Schema.Number.check(Schema.makeFilter(isFuture)))],
  ])("gives a check of %s the log's time", (_, schema) => {
    const { send } = echoOf(schema)
    expect([send(START_MS + 100), send(START_MS)]).toMatchObject([returned(START_MS + 100), refused])
  })

  it("gives the log's time to a default and a transform, also when a call runs again", () => {
    const stamped = z.object({ at: z.number().default(() => Date.now()) })
    expect(echoOf(stamped, "checked").send({})).toEqual(returned({ at: START_MS + 1 }))
    const ageMs = z.number().transform((ms) => Date.now() - ms)
    expect(echoOf(ageMs, "checked").send(START_MS, [0])).toEqual(returned(1))
  })

  it.each<[string, StandardSchemaV1]>([
    ["is asynchronous", z.number().refine(() => Promise.reject(new Error("no database here")))],
    ["is asynchronous", z.number().superRefine(async () => undefined)],
    ["calls crypto.randomUUID", z.number().refine(() => crypto.randomUUID().length > 0)],
    ["randomness", z.number().refine(() => Math.random() < 2)],
  ])("refuses a call with a check that it cannot run: %s", (reason, schema) => {
    const { send, stage } = echoOf(schema)
    expect(send(1)).toMatchObject({ ...refused, detail: expect.stringContaining(reason) })
    stage.semantics = 5
    expect(send(1)).toEqual(returned(1))
  })

  it("checks a long list with Effect at once", () => {
    const list = Array.from({ length: 20_000 }, () => ({ n: 1 }))
    const { send } = echoOf(effect(Schema.Array(Schema.Struct({ n: Positive }))))
    expect([send(list), send([...list, { n: 0 }])]).toMatchObject([returned(20_001), refused])
  })

  it("skips only the clock's checks for a message, whose sender has run them, and for an old entry", () => {
    const { send, stage } = echoOf(future.refine((ms) => ms > 0))
    stage.semantics = 5
    expect([send(1), send(-1)]).toMatchObject([returned(1), refused])
    stage.semantics = undefined
    const sender = { group: "main", type: "Echo", key: "bob" }
    stage.position = { message: { id: "m", sender, kind: "request", missed: 0 } }
    expect([send(1), send(-1)]).toMatchObject([returned(1), refused])
  })

  it("refuses a call of an old entry that needs a default from the clock", () => {
    const { send, stage } = echoOf(z.object({ at: z.number().default(() => Date.now()) }))
    stage.semantics = 5
    expect([send({ at: 1 }), send({}), send()]).toMatchObject([returned({ at: 1 }), refused, refused])
  })

  it("runs the full schema once for an omitted argument", () => {
    expect(echoOf(double.prefault(2)).send()).toEqual(returned(4))
  })

  it("gives the method its own mutable copy", () => {
    const shared: Array<number> = []
    const { send } = echoOf(
      z
        .array(z.int())
        .readonly()
        .default(() => shared),
    )
    expect([send([1]), send(), send(undefined), shared]).toEqual([returned(2), returned(1), returned(1), []])
  })
})

it("a primary, too, skips the clock's checks for a timer that has become due", () => {
  const definition = defineActor(echoOf(future.refine((ms) => ms > 0)).Echo)
  const method = { definition, member: definition.members.get("echo")! }
  const admission = new Admission({ callers: undefined, guardsSchemas: false, supportsKeys: true })
  const sender = { group: "main", type: "Echo", key: "bob" }
  const timer = { caller: "", message: { id: "m", sender, kind: "timer", missed: 0 } } as const
  const reasons = [
    admission.validate(method, [1], { caller: "c" }),
    admission.validate(method, [1], timer),
    admission.validate(method, [-1], timer),
  ].map((refusal) => refusal?.reason)
  expect(reasons).toEqual(["InvalidArgument", undefined, "InvalidArgument"])
})
