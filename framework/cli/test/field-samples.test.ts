import { DatabaseSync } from "node:sqlite"
import { Readable } from "node:stream"
import { OpaqueValue } from "@lockstep/core"
import { shownValueOf } from "@lockstep/runtime/dynamic"
import { expect, it } from "vitest"
import { FieldSamples } from "../src/data/field-samples.ts"
import { writeTables } from "../src/data/tables.ts"

/** Runs a query on one actor for each of the values. */
async function shown(query: string, values: ReadonlyArray<unknown>) {
  using database = new DatabaseSync(":memory:")
  const samples = new FieldSamples()
  const actors = values.map((value, i) => ({ type: "shop/Box", key: `k${i}`, fields: { value } }))
  await writeTables(
    database,
    { classes: new Map(), classNames: ["shop/Box"] },
    samples.observe(Readable.from([actors])),
  )
  const statement = database.prepare(query)
  statement.setReadBigInts(true)
  const { columns, rows } = samples.resultOf(statement, statement.all().map(Object.values))
  return { links: columns.map(({ keyOf }) => keyOf), values: rows.flat().map(shownValueOf) }
}

it.each<Array<unknown>>([
  [true, false],
  [null, new Date(5), null],
  [1n, 2n ** 70n],
  [1, 0.5, Infinity],
  ["[1]", "1", "1970-01-01T00:00:00.005Z"],
  [new Map([[1, new Date(5)]]), new Set([1n]), [1], { $date: "text" }],
  [new OpaqueValue("Money", "1.50")],
  [Uint8Array.of(1)],
])("shows the cells of a field as its values (%#)", async (...values) => {
  expect((await shown("select value from Box", values)).values).toEqual(values)
})

it("guesses no type for an expression, or for a field with several", async () => {
  expect((await shown("select sum(value) from Box", [true])).values).toEqual([1])
  expect((await shown("select value from Box", [[1], "[2]", [3]])).values).toEqual(["[1]", "[2]", "[3]"])
})

it("links only the columns that hold a class's keys", async () => {
  expect((await shown('select key as a, value as key from "shop/Box"', ["x"])).links).toEqual([
    "shop/Box",
    undefined,
  ])
  expect((await shown("select key from Box union select 'x'", [1])).links).toEqual([undefined])
})
