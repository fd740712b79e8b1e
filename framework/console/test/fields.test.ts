import type { Json, JsonSchema } from "lockstep/dynamic"
import { expect, it } from "vitest"
import { argumentsOfForm } from "../src/fields.ts"

const tagged = (tag: string) => ({
  type: "object",
  properties: { [tag]: { type: "string" } },
  required: [tag],
})
const nullable = (schema: JsonSchema) => ({ anyOf: [schema, { type: "null" }] })

function submit(schema: JsonSchema, text: string): Json {
  const parameters = [{ name: "value", schema, isOptional: false }]
  const method = {
    name: "m",
    target: "A/m",
    kind: "command",
    isAsynchronous: false,
    parameters,
    result: {},
  } as const
  return argumentsOfForm(method, new URLSearchParams({ "argument-0": text }))
}

it.each<[string, JsonSchema, string, Json]>([
  ["a nullable bigint", nullable(tagged("$bigint")), "9007199254740993", { $bigint: "9007199254740993" }],
  ["an empty nullable string", nullable({ type: "string" }), "", ""],
  ["no bytes", tagged("$bytes"), "", { $bytes: "" }],
  ["a day for a schema that coerces", { ...tagged("$date"), "x-coerces": true }, "2030-01-31", "2030-01-31"],
])("the form takes %s", (_, schema, text, value) => {
  expect(submit(schema, text)).toEqual({ value })
})

it("the form refuses an integer that would change", () => {
  expect(() => submit({ type: "number" }, "1234567890123456800")).toThrow("cannot hold exactly")
})
