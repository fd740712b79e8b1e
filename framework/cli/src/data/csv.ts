import { CsvError, parse } from "csv-parse"
import { parse as parseAll } from "csv-parse/sync"
import type { ClassFields } from "./class-fields.ts"
import {
  type BadLine,
  type InputChunks,
  type InputOptions,
  type InputRow,
  LINE_LENGTH_MAX,
  unreadable,
} from "./input-row.ts"
import { withoutFormulaMark } from "./result-formats.ts"
import { columnsOf } from "./tables.ts"
import {
  BadValue,
  type Fields,
  type NumberStyle,
  quoted,
  splitTypedName,
  type TextField,
  valueOfText,
} from "./value.ts"

const DELIMITERS = [",", ";", "\t", "|"]
const LINE_BREAK = /\r*\n|\r/g
const TOTAL = /^(Grand [Tt]otal|Subtotal|Totals?|TOTALS?):?$/
const DIALECT = {
  relax_column_count: true,
  relax_quotes: true,
  record_delimiter: ["\r\r\n", "\r\n", "\n", "\r"],
}
/** The maximum number of lines before the header, such as a title. */
const PREAMBLE_LINES_MAX = 20

/** Reads a file whose first characters are `head`. `from` yields the given text, and then the rest of the file. */
export async function* readCsv(
  head: string,
  from: (start: string) => AsyncIterable<string>,
  options: InputOptions,
): InputChunks {
  const { header, end, lines } = findHeader(head, options)
  const { delimiter, isPadded: trim } = header
  const parser = parse({ ...DIALECT, delimiter, trim, max_record_size: LINE_LENGTH_MAX })
  let [rows, line]: [Array<InputRow | BadLine>, number] = [[], lines + 1]
  parser.on("error", () => undefined) // the callbacks get it
  parser.on("data", (cells: ReadonlyArray<string>) => {
    if (cells.some((cell) => cell.trim() !== "")) rows.push(header.rowOf(cells, line))
    line += cells.reduce((count, cell) => count + (cell.match(LINE_BREAK)?.length ?? 0), 1)
  })
  const feed = (text: string | undefined): Promise<unknown> =>
    new Promise((done) => (text === undefined ? parser.end().once("close", done) : parser.write(text, done)))
  for await (const text of from(head.slice(end))) {
    if (await feed(text)) break
    yield rows
    rows = []
  }
  if (parser.errored === null) await feed(undefined)
  const { errored } = parser
  if (errored !== null && !(errored instanceof CsvError)) throw errored
  yield errored === null
    ? rows
    : [...rows, { line, problem: "a quote is misplaced or never closed, so the rest is unreadable" }]
}

/** The header is the first line that has the key column. That also shows the delimiter. */
function findHeader(head: string, options: InputOptions): { header: Header; end: number; lines: number } {
  const { keyColumn = "key" } = options
  let lines = 0
  for (const { 0: text, index } of head.matchAll(/[^\r\n]*(?:\r*\n|\r|$)/g)) {
    if (lines++ > PREAMBLE_LINES_MAX) break
    for (const delimiter of DELIMITERS) {
      const [names = []] = parseAll(text, {
        ...DIALECT,
        delimiter,
        trim: true,
        skip_records_with_error: true,
      })
      const key = indexOfName(names, keyColumn)
      const isPadded = text.includes(`${delimiter} `) || text.includes(` ${delimiter}`)
      if (key >= 0)
        return {
          header: new Header({ names, key, delimiter, isPadded }, options),
          end: index + text.length,
          lines,
        }
    }
  }
  const [first = ""] = head.trimStart().split(LINE_BREAK, 1)
  throw unreadable(
    options,
    `has no column ${quoted(keyColumn)}: it begins with ${quoted(first)}`,
    "begin the file with the names of its columns; import also takes --key-column",
  )
}

/** Finds a name as it is, or else the only one that differs by letter case, spaces, `_` and `-`. */
function indexOfName(names: ReadonlyArray<string>, wanted: string): number {
  if (names.includes(wanted)) return names.indexOf(wanted)
  const similar = [...names.keys()].filter((index) => foldedOf(names[index] ?? "") === foldedOf(wanted))
  return similar.length === 1 ? (similar[0] ?? -1) : -1
}

function foldedOf(name: string): string {
  return name
    .normalize()
    .toLowerCase()
    .replaceAll(/[\s_-]/g, "")
}

interface Layout {
  readonly names: ReadonlyArray<string>
  /** The index of the key column. */
  readonly key: number
  readonly delimiter: string
  /** Whether the header has spaces around its delimiters. Those in the rows are then padding too. */
  readonly isPadded: boolean
}

interface Column extends TextField {
  readonly index: number
}

class Header {
  readonly delimiter: string
  readonly isPadded: boolean
  readonly #names: ReadonlyArray<string>
  readonly #key: number
  readonly #skipped: ReadonlyArray<string>
  readonly #class: number
  readonly #numbers: NumberStyle
  readonly #columns = new Map<ClassFields, ReadonlyArray<Column>>()

  constructor({ names, key, delimiter, isPadded }: Layout, { decimal, skip = [] }: InputOptions) {
    this.delimiter = delimiter
    this.isPadded = isPadded
    this.#names = names.slice(0, names.findLastIndex((name) => name !== "") + 1)
    this.#key = key
    this.#skipped = skip
    this.#class = indexOfName(names, "class")
    this.#numbers = decimal ?? (delimiter === "," ? "plain" : "either")
  }

  rowOf(cells: ReadonlyArray<string>, line: number): InputRow | BadLine {
    const names = this.#names
    if (cells.length < names.length)
      return { line, problem: `the row has only ${cells.length} of the header's ${names.length} columns` }
    const stray = cells.findIndex((cell, index) => !names[index] && cell.trim() !== "")
    if (stray >= 0) return { line, problem: `column ${stray + 1} has a value, but no name in the header` }
    if (names.length > 1 && names.every((name, index) => name === cells[index]?.trim()))
      return { line, problem: "the row repeats the header" }
    const key = withoutFormulaMark(cells[this.#key] ?? "")
    return {
      line,
      key,
      type: cells[this.#class]?.trim(),
      fieldsFor: (declared) => this.#fieldsOf(cells, declared),
    }
  }

  /** An empty cell is the empty string in a text field. It is null in a field without a type, and left out of any other. */
  #fieldsOf(cells: ReadonlyArray<string>, declared: ClassFields): Fields {
    const key = cells[this.#key] ?? ""
    if (TOTAL.test(key))
      throw new BadValue(`the row looks like a total. If ${quoted(key)} is a key, use JSON Lines`)
    if (key !== key.trim())
      throw new BadValue(`the key ${quoted(key)} has spaces around it. If they are meant, use JSON Lines`)
    const columns = this.#columns.get(declared) ?? this.#columnsFor(declared)
    const entries: Array<[string, unknown]> = []
    for (const column of columns) {
      const text = withoutFormulaMark(cells[column.index] ?? "")
      if (text === "" && declared.typeOf(column.name) === undefined) entries.push([column.name, null])
      else if (column.type === "string" || text.trim() !== "")
        entries.push([column.name, valueOfText(text, column, this.#numbers)])
    }
    return Object.fromEntries(entries)
  }

  #columnsFor(declared: ClassFields): ReadonlyArray<Column> {
    const known = columnsOf(declared.names)
    const columns = this.#names.flatMap((title, index) => {
      const { name, type } = splitTypedName(title)
      const field = declared.names[indexOfName(known, name)]
      const isOwn = index === this.#key || index === this.#class
      if (title === "" || indexOfName(this.#skipped, title) >= 0) return []
      if (isOwn && (field === undefined || foldedOf(title) === "key")) return []
      return {
        index,
        name: field ?? name,
        dialect: declared.dialect,
        sample: declared.samples.get(field ?? name),
        type: type ?? (field === undefined ? "string" : declared.typeOf(field)),
      }
    })
    const twice = columns.find((column) => columns.find(({ name }) => name === column.name) !== column)
    if (twice !== undefined) throw new BadValue(`two columns are named ${quoted(twice.name)}`)
    this.#columns.set(declared, columns)
    return columns
  }
}
