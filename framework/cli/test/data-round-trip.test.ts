import { Readable } from "node:stream"
import { decodeState, encode, encodeState, OpaqueValue, ValueClasses } from "@lockstep/core"
import { openSqlite } from "@lockstep/runtime"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { AMOUNT, GRAPHS, ODD_DATA } from "../../testing/src/workloads/odd-values.ts"
import { ClassFields } from "../src/data/class-fields.ts"
import { lineOf } from "../src/data/export.ts"
import { csvOf, jsonOf } from "../src/data/result-formats.ts"
import { jsonLossOf, tableLossOf } from "../src/data/table-losses.ts"
import { writeTables } from "../src/data/tables.ts"
import { typeOf } from "../src/data/value.ts"
import { importedRows } from "./imported-rows.ts"

const RUNS = { numRuns: 400 }

const text = fc.oneof(
  fc.string({ unit: "binary" }),
  fc.string({ unit: fc.constantFrom(..."\"',;|\t\r\n \\=+-@01eN[]{}\0\uFEFF".split("")), maxLength: 4 }),
  fc.constantFrom("", " ", "null", "NULL", "\\N", "True", "007", "NaN", "2030-01-31", '{"$oid":"a"}'),
)
const scalar = fc.oneof(
  text,
  fc.boolean(),
  fc.integer(),
  fc.double({ noNaN: true }),
  fc.bigInt(),
  fc.date({ noInvalidDate: true }),
  fc.uint8Array(),
  fc.constantFrom(null, -0, 2 ** 60, -Infinity, 1n, 2n ** 62n),
)
const lossy = fc.constantFrom(undefined, Number.NaN, "\uDC00").map<unknown>((value) => value)
const instance = fc
  .oneof(text, fc.integer(), fc.bigInt(), fc.array(text))
  .map((data) => new OpaqueValue("Own", data))
const containerOf = (item: fc.Arbitrary<unknown>) =>
  fc.oneof(
    fc.array(item, { maxLength: 3 }),
    fc.array(item, { maxLength: 3 }).map((items) => new Set(items)),
    fc.array(fc.tuple(item, item), { maxLength: 3 }).map((entries) => new Map(entries)),
    fc.dictionary(fc.oneof(text, fc.constantFrom("$date", "$oid", "$value")), item, {
      maxKeys: 2,
      noNullPrototype: true,
    }),
  )
/** The values that a table holds completely. */
const ordinary = fc.oneof(
  { arbitrary: scalar, weight: 3 },
  containerOf(fc.oneof(scalar, lossy, containerOf(scalar))),
)
const odd = fc
  .constantFrom(
    ...Object.values({ ...ODD_DATA, ...GRAPHS }),
    () => Buffer.of(1),
    () => new Date(Number.NaN),
  )
  .map((make) => decodeState(encodeState({ value: make() }, new ValueClasses([AMOUNT]).wire))["value"])
const anything = fc.oneof({ arbitrary: ordinary, weight: 5 }, lossy, odd, instance, containerOf(instance))
/** A field starts as null, as a value of its present type, or as any other. */
const field = anything.chain((value) =>
  fc.record({ value: fc.constant(value), initial: fc.oneof(fc.constantFrom(null, value, value), scalar) }),
)

function classOf(initial: unknown, value: unknown): ClassFields {
  const type = typeOf(initial)
  const wire = initial instanceof OpaqueValue && { wire: encode(initial).toString("base64") }
  const values = /Own|Amount/.test(encodeState({ value }).toString("latin1")) && { values: ["Own", "Amount"] }
  const fields = [{ path: "value", ...(type && { type }), ...wire }]
  return new ClassFields({ type: "A", version: 1, fields, ...values }, "state-machine")
}

const indented = (part: string) => part.replace(/^(.)\n/, "$1\n  ")
const actorOf = (value: unknown) => ({ type: "A", key: "a", version: 1, fields: { value } })
const snapshotOf = (declared: ClassFields) => ({ classes: new Map([["A", declared]]), classNames: ["A"] })
const isCopy = (row: unknown, value: unknown) =>
  typeof row === "object" && encodeState(Object(row)).equals(encodeState({ value, key: "a" }))

it("an export gives back every value", { timeout: 120_000 }, async () => {
  await fc.assert(
    fc.property(field, async ({ value, initial }) => {
      const declared = classOf(initial, value)
      const [row] = await importedRows(lineOf(actorOf(value), snapshotOf(declared)), declared)
      expect(row).toSatisfy((own) => isCopy(own, value))
    }),
    RUNS,
  )
})

describe.each([
  ["CSV", csvOf],
  ["JSON", jsonOf],
  ["indented JSON", (...table: Parameters<typeof jsonOf>) => Array.from(jsonOf(...table), indented)],
])("a SQLite table as %s", { timeout: 120_000 }, (name, format) => {
  async function copy(value: unknown, declared: ClassFields, types: ReadonlyArray<string> = []) {
    using database = openSqlite("")
    await writeTables(database, snapshotOf(declared), Readable.from([[actorOf(value)]]))
    const statement = database.prepare("select * from A")
    statement.setReadBigInts(true)
    const file = [...format(["key", "value"], statement.all().map(Object.values))].join("")
    return (await importedRows(file, declared, { types }))[0]
  }

  it("gives back every ordinary value without a warning, if the field or --type has its type", async () => {
    await fc.assert(
      fc.property(ordinary, async (value) => {
        const type =
          value instanceof Date ? "date" : (typeof value).replace("string", "text").replace("object", "json")
        const rows = [
          await copy(value, classOf(value, null)),
          await copy(value, classOf(null, null), [`value:${type}`]),
        ]
        for (const row of rows) expect(row).toSatisfy((own) => isCopy(own, value))
        expect(tableLossOf({ value }, classOf(value, null))).toBeUndefined()
      }),
      RUNS,
    )
  })

  it("gives back any value, unless the import refuses it or the query has warned", async () => {
    await fc.assert(
      fc.property(field, async ({ value, initial }) => {
        const declared = classOf(initial, value)
        const lossesOf = name === "indented JSON" ? [tableLossOf, jsonLossOf] : [tableLossOf]
        const isWarned = lossesOf.some((lossOf) => lossOf({ value }, declared) !== undefined)
        expect(await copy(value, declared)).toSatisfy(
          (row) => isCopy(row, value) || typeof row === "string" || isWarned,
        )
      }),
      RUNS,
    )
  })
})
