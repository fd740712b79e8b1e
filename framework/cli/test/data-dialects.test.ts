import { parse } from "csv-parse/sync"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { ClassFields } from "../src/data/class-fields.ts"
import { importedRows, type ReadOptions } from "./imported-rows.ts"

const TYPES = {
  fullName: "string",
  sum: "number",
  big: "bigint",
  vip: "boolean",
  since: "Date",
  tags: "Array",
  photo: "Uint8Array",
}
const fields = [...Object.entries(TYPES).map(([path, type]) => ({ path, type })), { path: "note" }]
const declared = new ClassFields({ type: "Customer", version: 1, fields }, "state-machine")
const read = (content: string, options?: ReadOptions) => importedRows(content, declared, options)
const [big, since, tags, photo] = [
  1234567890123456789n,
  new Date("2024-03-25T09:05Z"),
  ["x", "it's z"],
  Uint8Array.of(1, 2),
]
const ID = "00112233445566778899aabb"

it.each<[string, string, object, ReadOptions?]>([
  [
    "pandas' CSV",
    `,key,sum,vip,tags\n0,a,inf,True,"['x', ""it's z""]"\n`,
    { sum: Infinity, vip: true, tags },
  ],
  [
    "pandas' dictionaries",
    `key,tags\na,"[{'None': None, 'b': '\\xa0""'}]"`,
    { tags: [{ None: null, b: '\u00A0"' }] },
  ],
  ["pandas' index as the key", ",sum\na,1\n", { sum: 1 }, { keyColumn: "" }],
  ["pandas' index of text", ",key\nx,a\n", {}, { skip: [""] }],
  ["pandas' JSON", `{"key":{"0":"a"},"big":{"0":${big}},"since":{"0":1711357500000}}`, { big, since }],
  ["pandas' records", '[{"key":"a","full_name":null,"sum":null,"note":1}]', { fullName: "", note: 1 }],
  ["psql's CSV", `key,tags,photo,note\na,"{x,""it's z""}",\\x0102,""\n`, { tags, photo, note: "" }],
  ["psql's table", ' key | full_name \n-----+-----------\n a   | "Z"\n(1 row)\n\n', { fullName: '"Z"' }],
  [
    "psql's COPY",
    'key\tfull_name\tnote\na\t"Z\\\\n\\n\t\\N\n',
    { fullName: '"Z\\n\n', note: null },
    { escapes: "backslash" },
  ],
  ["escaped quotes", 'key,fullName\na,"5\\", \\\\"', { fullName: '5", \\' }, { escapes: "backslash" }],
  [
    "a word for null",
    'key,fullName,sum,note\na,"NULL",NULL,NULL',
    { fullName: "NULL", note: null },
    { nulls: ["NULL"] },
  ],
  [
    "sqlite3's JSON",
    `[{"key":"a","sum":1e999,"vip":1,"tags":"[1]"}]`,
    { sum: Infinity, vip: true, tags: [1] },
  ],
  [
    "mongoexport's CSV",
    `_id,sum\nObjectId(${ID}),+Inf`,
    { key: `ObjectId(${ID})`, sum: Infinity },
    { keyColumn: "_id" },
  ],
  [
    "mongoexport's JSON",
    `{"_id":{"$oid":"${ID}"},"sum":{"$numberDecimal":"1.50"},"big":{"$numberLong":"${big}"},"note":{"$date":{"$numberLong":"-5"}},"tags":[{"$numberDouble":"NaN"}],"photo":{"$binary":{"base64":"AQI=","subType":"00"}}}`,
    { key: ID, sum: 1.5, big, note: new Date(-5), tags: [Number.NaN], photo },
    { keyColumn: "_id" },
  ],
  ["indented JSON", '[\n  {\n    "key": "a",\n    "tags": ["]"]\n  }\n]', { tags: ["]"] }],
  ["an unreadable field to skip", '{"key":"a","Old_Id":[9007199254740993]}', {}, { skip: ["oldId"] }],
  [
    "unchecked JSON as it is",
    '{"key":"a","sum":"1","Vip":1,"big":null}',
    { sum: "1", Vip: 1, big: null },
    { unchecked: true },
  ],
  ["a line break in a title", 'key,"Full\nname"\r\na,Z', { fullName: "Z" }],
  ["quotes around every cell", '"key","note"\n"a",""', { note: null }],
  ["quotes inside cells", 'key,fullName,note\na,"Big" Joe,x 5"', { fullName: '"Big" Joe', note: 'x 5"' }],
])("an import reads %s", async (_, content, expected, options) => {
  expect(await read(content, options)).toStrictEqual([{ key: "a", ...expected }])
})

it.each<[string, ReadOptions["dates"]?]>([
  ["2024/3/25 9:05"],
  ["25-Mar-2024 09:05"],
  ["March 25, 2024, 9:05 AM"],
  ["3/25/2024 12:05:00 AM -09", "mdy"],
  ["3/25/2024 1:05 pm +04", "mdy"],
  ["25.03.2024 09:05", "dmy"],
  ["1711357500", "seconds"],
])("CSV and JSON both read the date %s", async (text, dates) => {
  for (const content of [`key;note\na;${text}`, JSON.stringify({ key: "a", note: text })])
    expect(await read(content, { dates, types: ["note:date"] })).toEqual([{ key: "a", note: since }])
})

it.each([
  ['key,fullName,sum\na,"Ada,10\nb,Bob,20\nc,"Cy",30', /^2: a quote is misplaced/],
  ['key,fullName\r\r\n\r\r\na,"Ada\r\r\nb,"Bob"', /^3: a quote is misplaced/],
  ['key,fullName\na,"say \\"hi\\""', /^2: .*--escapes backslash/],
  ["key,since\na,3/25/2024", /--dates mdy if the month comes first$/],
  ["key,since\na,3/4/2024", /--dates mdy.*--dates dmy/],
  ["key,since\na,3/25/24", /four digits/],
  ["key,since\na,45291", /format the column as dates/],
  ["key,since\na,2024-2-30", /must be a date/],
  ['{"key":"a","since":1711357500}', /--dates seconds/],
  ["key,note\na,2024-03-25", /--type note:date or note:text/],
  ['{"key":"a","note":"2024-03-25T09:05:00Z"}', /--type note:date or note:text/],
  ['{"key":"a","fullName":"","full_name":""}', /two columns/],
  ['key,tags\na,"{1,2}"', /to_json/],
])("an import refuses %j, and names the cause", async (content, problem) => {
  expect(await read(content)).toEqual([expect.stringMatching(problem)])
})

it.each([
  ["key,fullName\na,\\N", /^2: .*--null '\\N'$/],
  ["key\tfullName\na\tx\\ty", /^2: .*--escapes backslash$/],
  ['key,fullName,sum\na,"Ada,10\nb,5",20', /^2: .*no quote is missing$/],
  ['{"key":"a","sum":null}', /^1: sum .* left out$/],
  ['{"key":"a","note":1711324800000}', /^1: note .*--type note:date$/],
  ['key|fullName\na|"Heroes"', /^2: the quotes .* are removed/],
  ["key,fullName\na,'-tis", /^2: an apostrophe .* is removed/],
  ["key,sum\na,12345678901234567.89", /^2: sum .* rounded$/],
  ["key,sum\na,1e-400", /^2: sum .* rounded$/],
  ["key,big\na,9007199254740992.0", /^2: big .* rounded$/],
  ["key,sum\n1.23457E+15,1", /^2: a key looks like a number/],
  [`key,fullName,sum\n1.5,"'-tis",0.30000000000000004\nb,,0e5\nc,,19.9000000000000000000`, /^$/],
  ['key,fullName,note,tags\nNA,"NULL","x\ny","[""\\n""]"', /^$/],
])("the warnings about %j match %s", async (content, expected) => {
  const warnings: Array<string> = []
  await read(content, { warn: (line, doubt) => warnings.push(`${line}: ${doubt}`) })
  expect(warnings.join()).toMatch(expected)
})

it("an import reads valid CSV as csv-parse does, wherever a chunk ends", async () => {
  const text = fc.string({ unit: fc.constantFrom(...'a,"\r\n \\é'.split("")) })
  const cell = text.map((own) => (/[",\r\n]/.test(own) ? `"${own.replaceAll('"', '""')}"` : own))
  const ends = fc.constantFrom("\n", "\r\n", "\r")
  await fc.assert(
    fc.property(fc.array(cell), ends, fc.nat(60), async (cells, end, gap) => {
      const csv = ["key,fullName", ...["x".repeat(65_520 - gap), ...cells].map((own) => `a,${own}`)].join(end)
      expect(await read(csv)).toEqual(parse(csv, { columns: true }))
    }),
  )
})

// Quadratic work on any of these would take minutes.
describe("a hostile file", { timeout: 120_000 }, () => {
  const STARTS = [
    "",
    "key,",
    "key,sum\na,",
    "key,since\na,",
    "key;tags\na;[",
    "key;tags\na;{",
    'key,note\na,"',
    '{"key":"a","tags":',
  ]

  it.each([..."\r\n ,\"'\\[1".split(""), "\u0301\u0316", "'\\"])(
    "that is filled with %j is refused briefly",
    async (filler) => {
      for (const start of STARTS) {
        const result = await read(`${start}${filler.repeat(300_000)}x\n"x`).then(
          (rows) => rows.filter((row) => typeof row === "string").join(),
          (failure: Error) => failure.message,
        )
        expect(result).toMatch(/^(\d+: .{1,600}|.{1,600}Nothing was changed\.)$/s)
      }
    },
  )

  it.each(["key\n", 'key\n"', '{"key":', "[{"])("may not have a row of 16 MiB after %j", async (start) => {
    await expect(read(start + ",".repeat(17 << 20))).rejects.toThrow("more than 16 MiB in the row")
  })
})
