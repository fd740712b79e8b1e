import { type Cell, COLUMNS_MAX, TOO_MANY_COLUMNS } from "./columns.ts"
import { endOfMatch } from "./sticky-match.ts"

// An import must tell `5" nail` from a lost quote, tell `""` from an empty cell, and read backslash escapes. The
// options of csv-parse cannot combine these, so that library only checks this scanner in the tests.

export interface CsvDialect {
  readonly delimiter: string
  /** Whether the spaces around a cell are padding. */
  readonly isPadded: boolean
  readonly hasQuotes: boolean
  readonly hasEscapes: boolean
}

export interface CsvRecord {
  readonly cells: ReadonlyArray<Cell>
  readonly end: number
  readonly problem?: string
}

/** Reads the cells from `start` to the first line break outside quotes. */
export function scanCsvRecord(text: string, start: number, dialect: CsvDialect): CsvRecord {
  const cells: Array<Cell> = []
  for (let at = start; ;) {
    const cell =
      cells.length < COLUMNS_MAX ? scanCell(text, at, dialect) : { problem: TOO_MANY_COLUMNS, end: at }
    if ("problem" in cell) return { cells: [], problem: cell.problem, end: endOfLine(text, cell.end) }
    cells.push(cell)
    if (text[cell.end] !== dialect.delimiter) return { cells, end: cell.end }
    at = cell.end + 1
  }
}

export function endOfLine(text: string, start: number): number {
  return endOfMatch(/[^\r\n]*/y, text, start)
}

type ScannedCell = (Cell | { readonly problem: string }) & { readonly end: number }

function scanCell(text: string, start: number, dialect: CsvDialect): ScannedCell {
  const { delimiter, isPadded, hasQuotes, hasEscapes } = dialect
  const open = isPadded ? endOfPadding(text, start, delimiter) : start
  if (!hasQuotes || text[open] !== '"') return scanBareCell(text, open, dialect)
  let close = open + 1
  while (close < text.length && (text[close] !== '"' || text[close + 1] === '"'))
    close += text[close] === '"' || (hasEscapes && text[close] === "\\") ? 2 : 1
  const inner = text.slice(open + 1, close)
  const end = close < text.length ? endOfPadding(text, close + 1, delimiter) : text.length
  if (close < text.length && endsCell(text[end], delimiter))
    return {
      kind: "quoted",
      text: hasEscapes ? unescaped(inner, /\\.|""/gs) : inner.split('""').join('"'),
      end,
    }
  const problem = "a quote is misplaced or never closed"
  if (!hasEscapes && text.slice(open, end).includes('\\"'))
    return { problem: `${problem}. If \\" stands for a quote, pass --escapes backslash`, end }
  const isQuotedWord = close < text.length && !inner.includes(delimiter) && !/[\r\n]/.test(inner) // "Big" Joe
  return isQuotedWord ? scanBareCell(text, open, dialect) : { problem, end }
}

function scanBareCell(
  text: string,
  start: number,
  { delimiter, isPadded, hasEscapes }: CsvDialect,
): ScannedCell {
  let end = start
  while (!endsCell(text[end], delimiter))
    end += hasEscapes && text[end] === "\\" && end + 1 < text.length ? 2 : 1
  const own = isPadded ? text.slice(start, end).trim() : text.slice(start, end)
  if (hasEscapes && own === "\\N") return { kind: "null", text: "", end }
  return { kind: "bare", text: hasEscapes ? unescaped(own, /\\./gs) : own, end }
}

function endOfPadding(text: string, start: number, delimiter: string): number {
  return endOfMatch(delimiter === "\t" ? / */y : /[ \t]*/y, text, start)
}

function endsCell(character: string | undefined, delimiter: string): boolean {
  return character === delimiter || character === "\n" || character === "\r" || character === undefined
}

/** The escapes that PostgreSQL and MySQL write. Any other character stands for itself. */
const ESCAPES: Readonly<Record<string, string>> = {
  0: "\0",
  b: "\b",
  f: "\f",
  n: "\n",
  r: "\r",
  t: "\t",
  v: "\v",
}

function unescaped(text: string, pairs: RegExp): string {
  return text.replaceAll(pairs, (pair) => ESCAPES[pair.charAt(1)] ?? pair.charAt(1))
}
