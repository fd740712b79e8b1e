import { Readable } from "node:stream"
import { gzipSync } from "node:zlib"
import { decodeState, encode, encodeState, OpaqueValue, ValueClasses } from "@lockstep/core"
import { openSqlite } from "@lockstep/runtime"
import { describe, expect, it } from "vitest"
import { AMOUNT, GRAPHS, ODD_DATA } from "../../testing/src/workloads/odd-values.ts"
import { ClassFields } from "../src/data/class-fields.ts"
import { lineOf } from "../src/data/export.ts"
import { csvCellOf } from "../src/data/result-formats.ts"
import { writeTables } from "../src/data/tables.ts"
import { importedRows, type ReadOptions } from "./imported-rows.ts"

const TYPES = {
  fullName: "string",
  sum: "number",
  big: "bigint",
  vip: "boolean",
  since: "Date",
  tags: "Set",
  limits: "Object",
  "limits.daily": "number",
}
const fields = [...Object.entries(TYPES).map(([path, type]) => ({ path, type })), { path: "zip" }]
const declared = new ClassFields({ type: "bank/Account", version: 2, fields }, "state-machine")
const read = (content: string | Buffer, options?: ReadOptions, into = declared) =>
  importedRows(content, into, options)

describe("an import's input", () => {
  const CSV = "key,fullName,sum\n007,Zoë €,1234.5\n"

  it.each<[string, string | Buffer, ReadOptions?]>([
    ["plain CSV", CSV],
    [
      "a spreadsheet's CSV",
      "\uFEFFsep=;\r\nCustomers;;\r\n\r\nKey;Full Name;SUM;\r\n007;Zoë €;1234,5;\r\n;;;",
    ],
    ["UTF-16 with tabs", Buffer.from(`\uFEFF${CSV.replaceAll(",", "\t")}`, "utf16le")],
    ["padded columns", 'id, full_name, sum\r007, "Zoë €", 1234.5', { keyColumn: "id" }],
    ["thousands separators", "key;fullName;sum\n007;Zoë €;1.234,5", { decimal: "comma" }],
    ["Windows-1252", Buffer.from(CSV.replace("€", "\u0080"), "latin1"), { encoding: "windows-1252" }],
    ["wider than the class", "key,Notes,fullName,sum\n007,x,Zoë €,1234.5", { skip: ["notes"] }],
    ["the JSON of a query", '[\n{"key":"007","fullName":"Zoë €","sum":1234.5}\n]\n'],
    ["flat JSON", '\uFEFF\r\n{"key":"007","fullName":"Zoë €","sum":1234.5}\r\n\r\n'],
  ])("may be %s", async (_, content, options) => {
    expect(await read(content, options)).toEqual([{ key: "007", fullName: "Zoë €", sum: 1234.5 }])
  })

  it("reads an empty cell by the type of its field", async () => {
    expect(await read("key,fullName,sum,zip:text\na,,,")).toEqual([{ key: "a", fullName: "", zip: null }])
  })

  it("gives cells the types of their fields", async () => {
    expect(
      await read(
        "key,big,vip,since,tags,zip:text,sum\na,9007199254740993,Yes,2030-01-31 12:00+01,[1],10115,",
      ),
    ).toEqual([
      {
        key: "a",
        big: 9007199254740993n,
        vip: true,
        since: new Date("2030-01-31T11:00Z"),
        tags: new Set([1]),
        zip: "10115",
      },
    ])
  })

  it.each([
    ["key;sum\na;1.234", "2: sum must be an unambiguous number"],
    ["key,sum\na,1234567890123456800", "2: sum must be small enough"],
    ['{"key":"a","sum":1234567890123456800}', "1: sum must be small enough"],
    ['{"key":"a","state":{"sum":1234567890123456800}}', "cannot hold exactly"],
    ['{"key":"a","tags":[1234567890123456800]}', "cannot hold exactly"],
    ["key,sum\na,9007199254740993", "2: sum must be small enough"],
    ["key,sum\na,1,5", "2: column 3 has a value, but no name"],
    ["key,since\na,01/02/2030", "2: since must be a date"],
    ["key,sum\na,1\nTotal,1", "3: the row looks like a total"],
    ["key,zip\na,10115", "2: zip has no type"],
    ["key,summ\na,1", '2: bank/Account has no field "summ"'],
    ['key,fullName\r\na,"x\r\ny"\r\n\r\nb,"z\r\nc,d', "5: a quote is misplaced or never closed"],
    ['{"key":"a","limits":{}}', "1: limits.daily is missing"],
    ['{"key":"a","version":2,"state":{"sum":1}}', "1: fullName is missing"],
    ['{"key":"a"}\n{"key":"b', "2: the line is not valid JSON"],
  ])("names the line and the problem of %j", async (content, problem) => {
    expect((await read(content)).at(-1)).toContain(problem)
  })

  it.each([
    ["--encoding", Buffer.from("key\nZoë\n", "latin1")],
    ["gunzip", gzipSync(CSV)],
    ["complete", '[{"key":"a"},'],
    ["--key-column", "id,sum\n1,2"],
  ])("is refused as a whole, with the advice %s", async (advice, content) => {
    await expect(read(content)).rejects.toMatchObject({ next: expect.stringContaining(advice) })
  })

  it("takes back the CSV of a query, in which no text is a formula, across the borders of chunks", async () => {
    const texts = ["=1+1", "'=1", " @x", "-1", "'", 'a"b,\r\nc', "😀".repeat(20_000), ""]
    for (const text of texts) expect(csvCellOf(text)).not.toMatch(/^"?\s*[=+@-]/)
    const rows = await read(`key,fullName\n${texts.map((text) => `a,${csvCellOf(text)}\n`).join("")}`)
    expect(rows).toEqual(texts.map((fullName) => ({ key: "a", fullName })))
  })
})

it("a class's table keeps text as text, and gains columns for other fields and versions", async () => {
  using database = openSqlite("")
  const own = { fullName: "007", vip: true, big: 2n ** 64n, key: 1, 'SUM"': 2, SUM: 3, tags: new Set([1]) }
  const chunks = Readable.from([[{ type: declared.name, key: "01", version: 1, fields: own }]])
  await writeTables(
    database,
    { classes: new Map([[declared.name, declared]]), classNames: [declared.name] },
    chunks,
  )
  const query = `select key, fullName, vip, big, key_, "SUM""", sum_, sum, _version,
    (select value from json_each(tags, '$."$set"')) from Account`
  expect(Object.values(database.prepare(query).get() ?? {})).toEqual([
    "01",
    "007",
    1,
    "18446744073709551616",
    1,
    2,
    3,
    null,
    1,
    1,
  ])
})

const decimal = (text: string) => new OpaqueValue("Decimal", text)
const valueField = (path: string, value: OpaqueValue) => ({
  path,
  type: `${value.name} value`,
  wire: encode(value).toString("base64"),
})
const exported = (own: Record<string, unknown>) =>
  lineOf({ type: "A", key: "a", version: undefined, fields: own }, { classes: new Map() })

describe("an exported line", () => {
  it.each(Object.entries({ ...ODD_DATA, ...GRAPHS }))(
    "gives back %s, also after a change beside it",
    async (_, make) => {
      const own = decodeState(encodeState({ zip: make(), sum: 1 }, new ValueClasses([AMOUNT]).wire))
      const line = exported(own)
      expect(line.length).toBeLessThan(500_000)
      const [row] = await read(line.replace('"sum":1', '"sum":2'))
      expect(encodeState(Object(row)).equals(encodeState({ ...own, sum: 2, key: "a" }))).toBe(true)
    },
  )

  it("holds no bytes for ordinary data and values", () => {
    expect(exported({ zip: [{ b: 1, $value: 2 }] })).toBe(
      '{"class":"A","key":"a","state":{"zip":[{"b":1,"$value":2}]}}\n',
    )
    expect(exported({ zip: decimal("1") })).toContain('{"zip":{"$value":["Decimal","1"]}},"values":true}')
  })

  it("is refused if it would lose a part of its state", async () => {
    const limits = { daily: 1 }
    const lines = [
      exported({ zip: [limits], limits }).replace('"daily":1', '"daily":2'),
      exported({ zip: ODD_DATA["a hole"]?.() }).replace(/,"exact":".*"/, ""),
      exported({ zip: Buffer.of(1) }).replace('"exact":"', "$&x"),
    ]
    expect((await read(lines.join(""))).filter((row) => typeof row === "string").join()).toMatch(
      /1: zip has parts.*2: zip\[0\].*left out,3: "exact" is damaged/,
    )
  })

  it("of 0.2.0 keeps a plain object with the key $value", async () => {
    const zip = [{ $value: ["Helvetica", "Arial"] }, { $value: 1 }]
    const lines = exported({ zip }) + JSON.stringify({ class: "A", key: "a", state: { zip } })
    expect(await read(lines)).toStrictEqual([0, 1].map(() => ({ zip, key: "a" })))
  })
})

it.each([
  ["key,price\na,0.10", { price: decimal("0.10") }],
  ["key;price\na;0,10", { price: decimal("0.10") }],
  ['{"key":"a","price":"0.10"}', { price: decimal("0.10") }],
  ['key;price\na;{"$value":["Decimal","2"]}', { price: decimal("2") }],
  ["key;price\na;1.234", expect.stringContaining("unambiguous")],
  ['key;fee\na;["1"]', expect.stringContaining('fee must be {"$value":["Money",…]}')],
])("a field of a value class reads %j", async (content, expected) => {
  const own = [valueField("price", decimal("0")), valueField("fee", new OpaqueValue("Money", [decimal("0")]))]
  const into = new ClassFields({ type: "A", version: 1, fields: own, values: [] }, "state-machine")
  expect(await read(content, {}, into)).toMatchObject([expected])
})

it("a table holds a value's data, and a bounded part of any graph", async () => {
  using database = openSqlite("")
  const own = {
    sum: decimal("1.5"),
    tags: Object.assign([], { 2: decimal("2") }),
    zip: Object.values(GRAPHS).map((make) => make()),
  }
  await writeTables(
    database,
    { classes: new Map(), classNames: ["A"] },
    Readable.from([[{ type: "A", key: "a", fields: own }]]),
  )
  const row = database.prepare("select sum, tags ->> 2, length(zip) < 5e5 from A").get()
  expect(Object.values(row ?? {})).toEqual(["1.5", "2", 1])
})
