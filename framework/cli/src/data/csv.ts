import { type Cell, Columns, indexOfName } from "./columns.ts"
import { type CsvDialect, type CsvRecord, endOfLine, scanCsvRecord } from "./csv-record.ts"
import { type BadLine, type InputOptions, type InputRow, unreadable, type Warn } from "./input-row.ts"
import type { RecordFormat } from "./records.ts"
import { LIKE_NULL, withoutFormulaMark } from "./result-formats.ts"
import { endOfMatch } from "./sticky-match.ts"
import { BadValue, quoted } from "./value.ts"

const DELIMITERS = [",", ";", "\t", "|"]
const TOTAL = /^(Grand [Tt]otal|Subtotal|Totals?|TOTALS?):?$/
/** The maximum number of lines with text before the header, such as a title. */
const PREAMBLE_LINES_MAX = 20
/** The line below the header of psql's tables. */
const RULE = /\r?\n---[-+]*(?=[\r\n])/y

interface Layout extends CsvDialect {
  /** Whether even the key's title has quotes. Such a file also quotes its nulls. */
  readonly quotesAll: boolean
}

interface Scanned extends CsvRecord {
  /** Present if the record is the header. */
  readonly layout?: Layout
}

/** The header is the first record that has the key column. That also shows the delimiter. */
export class CsvFormat implements RecordFormat<Scanned> {
  readonly #options: InputOptions
  readonly #warn: Warn
  readonly #preamble: Array<string> = []
  #header: Header | undefined

  constructor(options: InputOptions, warn: Warn) {
    this.#options = options
    this.#warn = warn
  }

  scan(text: string, start: number): Scanned {
    const end = endOfMatch(/[\r\n]{1,4096}/y, text, start)
    if (end > start) return { cells: [], end }
    return this.#header
      ? scanCsvRecord(text, start, this.#header.layout)
      : scanHeader(text, start, this.#options)
  }

  rowsOf({ cells, problem, layout }: Scanned, line: number): ReadonlyArray<InputRow | BadLine> {
    if (problem !== undefined) return [{ line, problem }]
    if (cells.every(({ kind, text }) => (kind === "quoted" ? text : text.trim()) === "")) return []
    if (this.#header !== undefined)
      return this.#header.isFooter(cells) ? [] : [this.#header.rowOf(cells, line)]
    if (layout !== undefined) this.#header = new Header(titlesOf(cells), layout, this.#options, this.#warn)
    else if (this.#preamble.push(quoted(cells[0]?.text ?? "")) > PREAMBLE_LINES_MAX) this.finish()
    return []
  }

  finish(): void {
    if (this.#header !== undefined) return
    throw unreadable(
      this.#options,
      `has no column ${quoted(this.#options.keyColumn ?? "key")}: it begins with ${this.#preamble[0]}`,
      "begin the file with the names of its columns; import also takes --key-column",
    )
  }
}

/** A line that is not the header becomes a single cell. */
function scanHeader(text: string, start: number, { keyColumn = "key", escapes }: InputOptions): Scanned {
  const first = text.slice(start, endOfLine(text, start))
  const hasEscapes = escapes === "backslash"
  for (const delimiter of first.trim() === "" ? [] : DELIMITERS) {
    const { cells, end } = scanCsvRecord(text, start, {
      delimiter,
      hasEscapes,
      isPadded: true,
      hasQuotes: true,
    })
    const key = cells[indexOfName(titlesOf(cells), keyColumn)]
    if (key === undefined) continue
    const ruleEnd = first.startsWith(" ") ? endOfMatch(RULE, text, end) : end
    const [isTable, quotesAll] = [ruleEnd > end, key.kind === "quoted"]
    const outside = text.slice(start, end).replaceAll(/"[^"]*"/g, "x")
    const isPadded = isTable || outside.includes(`${delimiter} `) || outside.includes(` ${delimiter}`)
    const hasQuotes = quotesAll || !(isTable || (hasEscapes && delimiter === "\t"))
    return { cells, end: ruleEnd, layout: { delimiter, isPadded, hasQuotes, hasEscapes, quotesAll } }
  }
  return { cells: [{ kind: "bare", text: first }], end: start + first.length }
}

function titlesOf(cells: ReadonlyArray<Cell>): ReadonlyArray<string> {
  return cells
    .slice(0, cells.findLastIndex(({ text }) => text !== "") + 1)
    .map(({ text }) => withoutFormulaMark(text))
}

class Header {
  readonly layout: Layout
  readonly #columns: Columns
  readonly #options: InputOptions
  readonly #warn: Warn

  constructor(titles: ReadonlyArray<string>, layout: Layout, options: InputOptions, warn: Warn) {
    const numbers = layout.delimiter === "," ? "plain" : "either"
    this.layout = layout
    this.#columns = new Columns(titles, { ...options, source: "csv", numbers, warn })
    this.#options = options
    this.#warn = warn
  }

  /** psql ends its output with the number of rows. */
  isFooter(cells: ReadonlyArray<Cell>): boolean {
    const { delimiter, isPadded } = this.layout
    return (
      (delimiter === "|" || isPadded) && cells.length === 1 && /^\(\d+ rows?\)$/.test(cells[0]?.text ?? "")
    )
  }

  rowOf(given: ReadonlyArray<Cell>, line: number): InputRow | BadLine {
    const columns = this.#columns
    const cells = given.map((cell, index) => this.#cellOf(cell, index, line))
    const problem = this.#problemOf(cells)
    if (problem !== undefined) return { line, problem }
    const key = cells[columns.key]?.text ?? ""
    const fieldsFor: InputRow["fieldsFor"] = (declared) => {
      if (TOTAL.test(key))
        throw new BadValue(`the row looks like a total. If ${quoted(key)} is a key, use JSON Lines`)
      if (key !== key.trim())
        throw new BadValue(`the key ${quoted(key)} has spaces around it. If they are meant, use JSON Lines`)
      return columns.fieldsOf(cells, declared, line)
    }
    return { line, key, type: cells[columns.class]?.text.trim(), fieldsFor }
  }

  #cellOf({ kind, text }: Cell, index: number, line: number): Cell {
    const { nulls = [], escapes } = this.#options
    const isBare = kind === "bare" || (kind === "quoted" && this.layout.quotesAll)
    if (isBare && index !== this.#columns.key && nulls.includes(text)) return { kind: "null", text: "" }
    if (kind === "quoted" && this.#holdsRows(text, index))
      this.#warn(line, "a cell holds lines that look like rows. Check that no quote is missing")
    if (!this.#columns.isSkipped(index)) {
      if (isBare && index !== this.#columns.key && nulls.length === 0 && LIKE_NULL.test(text))
        this.#warn(line, `${text} is read as a value. If it stands for none, pass --null '${text}'`)
      if (escapes === undefined && /\\([\\tnr"]|$)/.test(text) && !/^[[{]/.test(text))
        this.#warn(line, "a backslash is read as text. If it starts an escape, pass --escapes backslash")
      if (kind === "bare" && this.layout.hasQuotes && text.startsWith('"'))
        this.#warn(line, "a cell goes on after its closing quote, so its quotes are read as text")
      if (
        kind === "quoted" &&
        this.layout.delimiter === "|" &&
        !this.layout.quotesAll &&
        !/[|\r\n]/.test(text)
      )
        this.#warn(
          line,
          "the quotes around a cell are removed. If they are text, as from sqlite3, export with -csv",
        )
      if (isBare && withoutFormulaMark(text) !== text)
        this.#warn(line, "an apostrophe before =, +, - or @ is removed. If it is text, use JSON")
      if (index === this.#columns.key && /^\d+\.(0|\d+E\+\d\d)$/.test(text))
        this.#warn(line, "a key looks like a number that another program has reformatted")
    }
    return { kind: isBare ? "bare" : kind, text: withoutFormulaMark(text) }
  }

  /** A lost quote and a later stray one form valid CSV. The cell then has the end of a row and the start of another. */
  #holdsRows(text: string, index: number): boolean {
    const firstEnd = endOfLine(text, 0)
    if (firstEnd === text.length) return false
    const { length } = this.#columns.titles
    const countOf = (part: string): number => part.split(this.layout.delimiter, length + 1).length
    const lastStart = Math.max(text.lastIndexOf("\n"), text.lastIndexOf("\r"))
    return countOf(text.slice(0, firstEnd)) >= length - index && countOf(text.slice(lastStart)) > index
  }

  #problemOf(cells: ReadonlyArray<Cell>): string | undefined {
    const { titles, key } = this.#columns
    if (cells.length < titles.length)
      return `the row has only ${cells.length} of the header's ${titles.length} columns`
    const stray = cells.findIndex(({ text }, index) => {
      if (titles[index] || index === key || this.#columns.isSkipped(index)) return false
      return !(index === 0 ? /^\d*$/ : /^$/).test(text.trim()) // pandas and R number their rows
    })
    if (stray >= 0)
      return `column ${stray + 1} has a value, but no name in the header${stray < titles.length ? '. To leave it out, pass --skip ""' : ""}`
    const isHeader = titles.length > 1 && titles.every((title, index) => title === cells[index]?.text.trim())
    return isHeader ? "the row repeats the header" : undefined
  }
}
