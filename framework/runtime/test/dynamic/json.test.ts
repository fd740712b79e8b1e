import { OpaqueValue, valueClass } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { fromJson, InvalidJson, parseJson, stringifyJson, toJson } from "../../src/description/json.ts"

describe("the JSON form", () => {
  it.each([
    [-5n, '{"$bigint":"-5"}'],
    [new Date(0), '{"$date":"1970-01-01T00:00:00.000Z"}'],
    [new Date(Number.NaN), '{"$date":null}'],
    [new Map([[1n, "a"]]), '{"$map":[[{"$bigint":"1"},"a"]]}'],
    [new Set([1]), '{"$set":[1]}'],
    [new Uint8Array([1, 2]), '{"$bytes":"AQI="}'],
    [[undefined, Number.NaN], '[{"$undefined":true},{"$number":"NaN"}]'],
    [{ $set: 1 }, '{"$object":{"$set":1}}'],
    [{ $set: 1, b: 2 }, '{"$set":1,"b":2}'],
    [new OpaqueValue("D", [-0]), '{"$value":["D",[{"$number":"-0"}]]}'],
    [{ $value: ["D", 1] }, '{"$object":{"$value":["D",1]}}'],
    [{ $value: 1 }, '{"$value":1}'],
    [{ $ref: 1 }, '{"$ref":1}'],
  ])("of %o is %s", (value, text) => {
    expect(JSON.stringify(toJson(value))).toBe(text)
    expect(fromJson(parseJson(text))).toStrictEqual(value)
  })

  it("leaves out undefined fields and the sign of zero, unless it is exact", () => {
    expect(toJson({ a: undefined, $set: -0 })).toStrictEqual({ $object: { $set: 0 } })
    expect(toJson({ a: undefined, b: -0 }, { exact: true })).toEqual({
      a: { $undefined: true },
      b: { $number: "-0" },
    })
  })

  it("gives every value back through JSON text", async () => {
    const key = fc.oneof(fc.string(), fc.constantFrom("$map", "$object", "$value", "$undefined", "__proto__"))
    const values = [
      fc.bigInt(),
      fc.double(),
      fc.date(),
      fc.uint8Array(),
      fc.string(),
      fc.constantFrom(null, undefined, true),
    ]
    await fc.assert(
      fc.property(fc.anything({ key, values, withMap: true, withSet: true, maxDepth: 3 }), (value) => {
        expect(fromJson(parseJson(stringifyJson(toJson(value, { exact: true }))))).toEqual(value)
      }),
    )
  })

  it("writes an instance of a declared class", () => {
    valueClass(URL, { name: "Link", encode: ({ href }) => href, decode: (text) => new URL(text) })
    expect(toJson([new URL("a:b")], { bare: true })).toEqual(["a:b"])
  })

  it("keeps __proto__ as a field", () => {
    const value = fromJson(parseJson('{"__proto__":{"isAdmin":true}}'))
    expect([Object.getPrototypeOf(value), Object.keys(value ?? {})]).toEqual([
      Object.prototype,
      ["__proto__"],
    ])
  })

  it.each([
    ['{"a":[1,{"$bigint":5}]}', "a[1].$bigint"],
    ['{"a b":{"$date":"2030-02-30T00:00:00Z"}}', '["a b"].$date'],
    ['{"$date":"2030-01-01T00:00:00"}', "$date"],
    ['{"$map":[[1,{"$bytes":"A"}]]}', "$map[0][1].$bytes"],
    ['{"$map":[[1]]}', "$map[0]"],
    [`${"[".repeat(50_000)}${"]".repeat(50_000)}`, "[0]".repeat(64)],
    ["{a:1}", ""],
    ['{"a":"\\"","id":9007199254740993}', ""],
    ["[1e999]", ""],
    ["1234567890123456800", ""],
    ["9007199254740993.0", ""],
  ])("refuses malformed text %#, and names the path", (text, path) => {
    expect(() => fromJson(parseJson(text))).toThrow(
      expect.objectContaining({ path, constructor: InvalidJson }),
    )
  })

  it("writes the true digits of long integers, and changes no string or fraction", () => {
    const text = String.raw`[175928847299117056,"\" 1152921504606847000\\",{"a":-9223372036854775808},0.12345678901234566,1e+21]`
    expect(stringifyJson(parseJson(text))).toBe(text)
  })

  it("accepts long digits in strings, and long numbers that are exact", () => {
    const text =
      '["9007199254740993",9007199254740992,0.12345678901234567,1152921504606846976,1.152921504606847e18]'
    expect(parseJson(text)).toEqual(JSON.parse(text))
  })
})
