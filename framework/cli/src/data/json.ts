import { decodeState, unlessMalformed } from "@lockstep/core"
import { isJsonObject, type Json, type JsonDialect, parseJson } from "@lockstep/runtime/dynamic"
import { cellOfJson, type ColumnOptions, Columns, COLUMNS_MAX, TOO_MANY_COLUMNS } from "./columns.ts"
import { withJsonChanges } from "./exact-state.ts"
import { withoutMongoTags } from "./foreign-literals.ts"
import {
  type BadLine,
  type InputEntry,
  type InputOptions,
  type InputRow,
  unreadable,
  type Warn,
} from "./input-row.ts"
import { checkJsonLimits, membersOf, scanJson } from "./json-source.ts"
import type { RecordFormat } from "./records.ts"
import { endOfMatch } from "./sticky-match.ts"
import { BadValue, type Fields, fieldsOfJson, type JsonFields, readingJson } from "./value.ts"

interface Scanned {
  readonly text: string
  readonly end: number
}

/** Reads the lines of an export, and flat objects that hold a key beside the fields: on lines, indented or in an array. */
export class JsonFormat implements RecordFormat<Scanned> {
  readonly #options: ColumnOptions
  /** Whether each line is a record, so that a broken one does not hide the next. */
  readonly #hasLines: boolean
  #openArrays = 0
  #lastLine = 1
  /** The columns of the previous row. */
  #columns: Columns

  /** `head` is the start of the file, without leading spaces. */
  constructor(head: string, options: InputOptions, warn: Warn) {
    const source = /^\[\r*\n\{"/.test(head) ? "query" : "json"
    this.#options = { ...options, source, numbers: "plain", warn }
    this.#hasLines = !/^(\[|\{[ \t]*[\r\n])/.test(head)
    this.#columns = new Columns([], this.#options)
  }

  scan(text: string, start: number): Scanned {
    // `\s` includes the byte order marks of concatenated files.
    let end = endOfMatch(this.#hasLines ? /\s{1,4096}/y : /[\s,]{1,4096}/y, text, start)
    if (end > start) return { text: "", end }
    if (this.#hasLines) end = endOfMatch(/[^\n]*?(?=\n|\r\{|$)/y, text, start)
    else end = text[start] === (this.#openArrays === 0 ? "[" : "]") ? start + 1 : scanJson(text, start).end
    return { text: text.slice(start, end).trimEnd(), end }
  }

  *rowsOf({ text }: Scanned, line: number): Generator<InputRow | BadLine> {
    if (text !== "") this.#lastLine = line
    try {
      if (!this.#hasLines && (text === "[" || text === "]")) this.#openArrays += text === "[" ? 1 : -1
      else if (text.startsWith("{")) yield* this.#rowsOfObject(text, line)
      else if (text !== "") yield { line, problem: "the line is not a JSON object" }
    } catch (cause) {
      if (!(cause instanceof BadValue)) throw cause
      yield { line, problem: cause.message }
    }
  }

  finish(): void {
    if (this.#openArrays > 0)
      throw unreadable(
        this.#options,
        `ends inside its array, in or after the row at line ${this.#lastLine}`,
        "check that the file is complete, and valid JSON",
      )
  }

  *#rowsOfObject(text: string, line: number): Generator<InputRow | BadLine> {
    const { json, inexact } = parseObject(text)
    if (Object.keys(json).length > COLUMNS_MAX) throw new BadValue(TOO_MANY_COLUMNS)
    const exported = exportedRowOf(json, line, this.#options)
    if (exported !== undefined && inexact !== undefined) throw inexact
    if (exported !== undefined) return yield exported
    const entry = (this.#options.keyColumn ?? "key") === "key" ? entryRowOf(json, line, inexact) : undefined
    if (entry === undefined) return yield* this.#flatRowsOf(text, line)
    const fieldsFor: InputRow["fieldsFor"] = (declared) => {
      const [flat] = this.#flatRowsOf(text, line)
      if (flat === undefined || "problem" in flat) throw new BadValue(flat?.problem)
      return flat.fieldsFor(declared)
    }
    yield { ...entry, fieldsFor }
  }

  *#flatRowsOf(text: string, line: number): Generator<InputRow | BadLine> {
    const members = new Map(membersOf(text))
    const [titles, texts, known] = [[...members.keys()], [...members.values()], this.#columns.titles]
    if (titles.length !== known.length || titles.some((title, index) => title !== known[index]))
      this.#columns = new Columns(titles, this.#options)
    const isTable = this.#columns.key >= 0 && texts.every((own) => /^\{\s*"\d+"/.test(own))
    for (const row of isTable ? transposed(texts) : [texts]) yield this.#flatRowOf(row, line)
  }

  #flatRowOf(texts: ReadonlyArray<string>, line: number): InputRow | BadLine {
    const [columns, cells] = [this.#columns, texts.map(cellOfJson)]
    const { kind, text } = cellOfJson(withoutMongoTags(texts[columns.key] ?? "null"))
    const key = kind === "json" && Number.isSafeInteger(Number(text)) ? String(Number(text)) : text
    if (kind !== "quoted" && !/^-?\d+$/.test(key)) return { line, problem: missingKeyText(this.#options) }
    const type = cells[columns.class]?.kind === "quoted" ? cells[columns.class]?.text : undefined
    return { line, key, type, fieldsFor: (declared) => columns.fieldsOf(cells, declared, line) }
  }
}

/** `inexact` is present if a number was rounded. A flat row reads its digits again, by the type of their field. */
function parseObject(text: string): { readonly json: JsonFields; readonly inexact?: unknown } {
  checkJsonLimits("the line", text)
  try {
    return { json: Object(readingJson("the line", () => parseJson(text))) }
  } catch (inexact) {
    try {
      return { json: JSON.parse(text), inexact }
    } catch {
      throw inexact
    }
  }
}

/** Yields the rows of pandas' default JSON, in which each column is an object with the same row numbers. */
function* transposed(texts: ReadonlyArray<string>): Generator<ReadonlyArray<string>> {
  const columns = texts.map(membersOf)
  for (;;) {
    const members = columns.map((column) => column.next().value)
    if (members.some((member) => member?.[0] !== members[0]?.[0]))
      throw new BadValue("the columns do not have the same rows")
    if (members[0] === undefined) return
    yield members.map((member) => member?.[1] ?? "null")
  }
}

function missingKeyText({ keyColumn = "key" }: InputOptions): string {
  return `"${keyColumn}" must hold the actor's key as a string. For another name, pass --key-column`
}

const ENVELOPE: ReadonlySet<string> = new Set([
  "class",
  "key",
  "version",
  "state",
  "tables",
  "unchecked",
  "values",
  "exact",
  "rescued",
])

/** Returns undefined for a flat row. */
function exportedRowOf(json: JsonFields, line: number, options: InputOptions): InputRow | undefined {
  const { keyColumn = "key", skip = [] } = options
  const { class: type, version, state, unchecked, values, exact, [keyColumn]: key } = json
  const [rescued, tables] = [rescueOf(json["rescued"]), sizesOf(json["tables"])]
  // A flat line may have fields of these names.
  const hasOwnFields =
    (values !== undefined && values !== true) ||
    (exact !== undefined && typeof exact !== "string") ||
    ("rescued" in json && !rescued) ||
    ("tables" in json && !tables)
  if (!isJsonObject(state) || hasOwnFields || !Object.keys(json).every((name) => ENVELOPE.has(name)))
    return undefined
  if (isJsonObject(key)) return undefined
  if (typeof key !== "string" && !(typeof key === "number" && Number.isSafeInteger(key)))
    throw new BadValue(missingKeyText(options))
  if (type !== undefined && typeof type !== "string") throw new BadValue('"class" must be a string')
  if (version !== undefined && !(typeof version === "number" && Number.isSafeInteger(version) && version > 0))
    throw new BadValue('"version" must be a positive integer')
  const fieldsFor: InputRow["fieldsFor"] = ({ dialect }) =>
    annotatedFieldsOf(without(state, skip), json, dialect)
  return { line, key: String(key), type, version, unchecked: unchecked === true, rescued, tables, fieldsFor }
}

const ENTRY_ENVELOPE: ReadonlySet<string> = new Set([
  "class",
  "key",
  "table",
  "entry",
  "value",
  "values",
  "exact",
])

/** Returns undefined unless the line has the form of a table's entry. */
function entryRowOf(
  json: JsonFields,
  line: number,
  inexact: unknown,
): Omit<InputRow, "fieldsFor"> | undefined {
  const { class: type, key, table, entry, value } = json
  if (typeof table !== "string" || entry === undefined || value === undefined) return undefined
  if (!Object.keys(json).every((name) => ENTRY_ENVELOPE.has(name))) return undefined
  if (typeof key !== "string" && !(typeof key === "number" && Number.isSafeInteger(key))) return undefined
  const valueFor: InputEntry["valueFor"] = ({ dialect }) => {
    if (inexact !== undefined) throw inexact
    return annotatedFieldsOf({ value }, json, dialect)["value"]
  }
  const own = { table, key: entry, valueFor }
  return { line, key: String(key), type: typeof type === "string" ? type : undefined, entry: own }
}

/** Reads the fields of an exported line, as its `values` and `exact` direct. Throws {@link BadValue}. */
function annotatedFieldsOf(shown: JsonFields, line: JsonFields, dialect: JsonDialect): Fields {
  const { values, exact } = line
  if (exact === undefined) return fieldsOfJson(shown, values === true ? "values" : dialect)
  const original =
    typeof exact === "string" && unlessMalformed(() => decodeState(Buffer.from(exact, "base64")))
  if (!original) throw new BadValue('"exact" is damaged. Export the actor again')
  const member = "state" in line ? "state" : "value"
  return withJsonChanges(original, shown, `To import only what "${member}" shows, remove "exact"`)
}

function sizesOf(json: Json | undefined): InputRow["tables"] {
  if (!isJsonObject(json) || !Object.values(json).every(Number.isSafeInteger)) return undefined
  return new Map(Object.entries(json).map(([name, size]) => [name, Number(size)]))
}

function rescueOf(json: Json | undefined): InputRow["rescued"] {
  if (!isJsonObject(json) || typeof json["idempotencyKeys"] !== "string") return undefined
  return {
    idempotencyKeys: Buffer.from(json["idempotencyKeys"], "base64"),
    marks: Object.keys(json).filter((name) => json[name] === true),
  }
}

function without(json: JsonFields, skip: ReadonlyArray<string>): JsonFields {
  return skip.length === 0
    ? json
    : Object.fromEntries(Object.entries(json).filter(([name]) => !skip.includes(name)))
}
