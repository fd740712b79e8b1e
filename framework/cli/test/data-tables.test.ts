import { Readable } from "node:stream"
import { decode, decodeState, encodeState, Table } from "@lockstep/core"
import { openSqlite } from "@lockstep/runtime"
import { expect, it } from "vitest"
import { ClassFields } from "../src/data/class-fields.ts"
import { EntrySpool } from "../src/data/entry-spool.ts"
import { linesOf } from "../src/data/export.ts"
import { migratedFields } from "../src/data/table-migration.ts"
import { writeTables } from "../src/data/tables.ts"
import type { Fields } from "../src/data/value.ts"
import { importedRows } from "./imported-rows.ts"

function classOf(types: Record<string, string>): ClassFields {
  const fields = Object.entries(types).map(([path, type]) => ({ path, type }))
  return new ClassFields({ type: "bank/Account", version: 1, fields }, "state-machine")
}

const declared = classOf({ lines: "Table", balance: "number" })
const snapshot = { classes: new Map([[declared.name, declared]]), classNames: [declared.name] }

function actorOf(values: ReadonlyArray<unknown>) {
  return {
    type: declared.name,
    key: "ada",
    version: 1,
    fields: { lines: new Table(values.entries()), balance: 1 },
  }
}

async function query(values: ReadonlyArray<unknown>, text: string) {
  using database = openSqlite("")
  await writeTables(database, snapshot, Readable.from([[actorOf(values)]]), undefined, text.toLowerCase())
  return database.prepare(text).all()
}

it("an export has a line for each entry, after the actor's line that counts them", () => {
  expect([...linesOf(actorOf([{ sum: 5n }]), snapshot)]).toEqual([
    '{"class":"bank/Account","key":"ada","version":1,"state":{"balance":1},"tables":{"lines":1}}\n',
    '{"class":"bank/Account","key":"ada","table":"lines","entry":0,"value":{"sum":{"$bigint":"5"}}}\n',
  ])
})

it("SQL has a row for each entry, and a column for each property", async () => {
  expect(await query([{ sum: 5, value: 1 }, "text"], 'select * from "bank/Account.lines"')).toEqual([
    { key: "ada", entry: 0, value: '{"sum":5,"value":1}', sum: 5, value_: 1 },
    { key: "ada", entry: 1, value: "text", sum: null, value_: null },
  ])
  expect(await query([1], "select * from Account")).toEqual([{ key: "ada", balance: 1 }])
})

it("SQL limits the columns of values that are dictionaries", async () => {
  const values = Array.from({ length: 3000 }, (_, i) => ({ [`name${i}`]: i }))
  const [last] = await query(values, 'select * from "Account.lines" where entry = 2999')
  expect([Object.keys(last ?? {}).length, last?.["value"]]).toEqual([103, '{"name2999":2999}'])
})

it("a line in the form of an entry can still be read as the fields of a flat row", async () => {
  const booking = classOf({ table: "string", entry: "number", value: "bigint" })
  expect(await importedRows('{"key":"a","table":"12","entry":1,"value":9007199254740993}', booking)).toEqual([
    { key: "a", table: "12", entry: 1, value: 9007199254740993n },
  ])
})

it("a migration by the replicas moves a table to its new field, and keeps one that it has made", async () => {
  const rows = new Table([[1, "row"]])
  const send = async (_: string, call: Uint8Array) => {
    const old: Fields = decodeState(Reflect.get(Object(decode(call)), 1))
    return encodeState({ lines: old["rows"], made: new Table([[2, "new"]]) })
  }
  const live = { fields: declared, partBytesMax: 0, send }
  const migrated = await migratedFields(live, { key: "ada", version: 1, fields: { rows, gone: new Table() } })
  expect(migrated?.["lines"]).toBe(rows)
  expect([...Object(migrated?.["made"])]).toEqual([[2, "new"]])
})

it("an import sends entries in key order and bounded portions, with their positions in a listed table", () => {
  using spool = new EntrySpool()
  spool.addActor([0, "a\0"], 1, [{ name: "rows", size: 3, destination: "lines" }])
  for (const key of [10, -1, 2]) spool.addEntry([0, "a\0"], 2, ["rows", key, new Uint8Array(1000)])
  spool.addEntry([0, "a\0"], 3, ["stock", ["x"], Uint8Array.of(1)])
  const portions = Array.from(spool.entriesOf([0, "a\0"], 2500), (entries) =>
    entries.map(([table, key, , position]) => `${table} ${String(key)} ${position}`),
  )
  expect(portions).toEqual([
    ["lines -1 0", "lines 2 1"],
    ["lines 10 2", "stock x undefined"],
  ])
})
