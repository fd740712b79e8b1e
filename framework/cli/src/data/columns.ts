import type { ClassFields } from "./class-fields.ts"
import { isLikeDate } from "./date-text.ts"
import { withoutMongoTags } from "./foreign-literals.ts"
import type { InputOptions, Warn } from "./input-row.ts"
import { columnsOf } from "./tables.ts"
import { BadValue, type Fields, hasInstance, quoted } from "./value.ts"
import {
  ambiguity,
  type NumberStyle,
  splitTypedName,
  type TextField,
  typedNamesOf,
  valueOfJson,
  valueOfText,
} from "./value-text.ts"

/** A cell of CSV, or a member of a flat JSON object. */
export interface Cell {
  /** CSV is `bare` or `quoted`. A JSON string is `quoted`, and any other value but null is its `json` text. */
  readonly kind: "bare" | "quoted" | "json" | "null"
  readonly text: string
}

/** The width of a spreadsheet. */
export const COLUMNS_MAX = 16_384
export const TOO_MANY_COLUMNS = "the row has more than 16,384 columns"

export interface ColumnOptions extends InputOptions {
  /** `query` is the JSON of `lockstep sql`, which has only the types of SQLite. */
  readonly source: "csv" | "json" | "query"
  /** The style of numbers without `--decimal`. */
  readonly numbers: NumberStyle
  readonly warn: Warn
}

interface Column extends TextField {
  readonly index: number
  /** Whether the user has named the type. */
  readonly isTyped: boolean
}

/** Matches a time in milliseconds since 1970. Read as seconds, such a number would lie beyond the year 5000. */
const MILLISECONDS = /^-?\d{12,13}$/
const LEFT_OUT = Symbol("left out")
const CONTAINERS: ReadonlySet<string | undefined> = new Set(["Array", "Object", "Set", "Map", undefined])

/** Turns the cells under a list of titles into the fields of a class. */
export class Columns {
  readonly titles: ReadonlyArray<string>
  /** The index of the key column, or -1. */
  readonly key: number
  /** The index of the class column, or -1. */
  readonly class: number
  /** Whether the titles are those of MongoDB's documents. */
  readonly #isMongo: boolean
  readonly #options: ColumnOptions
  readonly #skipped: ReadonlyArray<boolean>
  readonly #byClass = new Map<ClassFields, ReadonlyArray<Column>>()

  constructor(titles: ReadonlyArray<string>, options: ColumnOptions) {
    const { keyColumn = "key", skip = [], source } = options
    const similar = new Set(skip.filter((name) => !titles.includes(name)).map(foldedOf))
    this.#options = options
    this.#skipped = titles.map(
      (title) => skip.includes(title) || similar.has(foldedOf(splitTypedName(title).name)),
    )
    this.titles = titles
    this.key = indexOfName(titles, keyColumn)
    const named = source === "csv" ? indexOfName(titles, "class") : titles.indexOf("class")
    this.class = this.isSkipped(named) && options.type !== undefined ? -1 : named
    this.#isMongo = source !== "query" && titles.includes("_id")
  }

  isSkipped(index: number): boolean {
    return this.#skipped[index] === true
  }

  /** Throws {@link BadValue}. */
  fieldsOf(cells: ReadonlyArray<Cell>, declared: ClassFields, line: number): Fields {
    const entries: Array<[string, unknown]> = []
    for (const column of this.#byClass.get(declared) ?? this.#columnsFor(declared)) {
      const cell = cells[column.index] as Cell // a row has a cell for each title
      const value = this.#valueOf(cell, column, declared)
      const doubt = this.#doubtOf(cell, value, column)
      if (doubt !== undefined) this.#options.warn(line, `${column.name} ${doubt}`)
      if (value !== LEFT_OUT) entries.push([column.name, value])
    }
    return Object.fromEntries(entries)
  }

  /** Describes a reading that the user may not expect. */
  #doubtOf({ kind, text }: Cell, value: unknown, { name, type, isTyped }: Column): string | undefined {
    if (kind === "null" && value !== null)
      return `does not start as null, so a null ${value === "" ? "becomes empty text" : "is left out"}`
    const isUndeclared =
      !isTyped && (type === undefined || type === "string") && this.#options.source === "json"
    if (isUndeclared && kind === "json" && MILLISECONDS.test(text))
      return `gets a number that may be a date. If it is one, pass --type ${name}:date`
    if (typeof value === "bigint" && /\d{16}\.0/.test(text))
      return "gets a floating-point number, which may have been rounded"
    if (typeof value !== "number" || text === String(value)) return undefined
    const digits = withoutMongoTags(text)
      .replace(/\de.*/is, (end) => end.charAt(0))
      .replaceAll(/\D/g, "")
    const isRounded = value === 0 ? /[1-9]/.test(digits) : /[1-9]\d{16}0*[1-9]/.test(digits)
    return isRounded ? "gets a number that is rounded" : undefined
  }

  #columnsFor(declared: ClassFields): ReadonlyArray<Column> {
    const { source, unchecked, types = [], decimal, numbers, dates } = this.#options
    const [asked, known, taken] = [types.map(splitTypedName), columnsOf(declared.names), new Set<string>()]
    const askedNames = asked.map(({ name }) => name)
    const columns = this.titles.flatMap((title, index) => {
      if (this.isSkipped(index) || (title === "" && source === "csv")) return []
      const isOwn = index === this.key || index === this.class
      const isExact = source === "json" && declared.names.includes(title)
      const split = isExact ? { name: title, type: undefined } : splitTypedName(title)
      const isLiteral = isExact || (source !== "csv" && isOwn) || (source === "json" && unchecked)
      const field =
        declared.names[isLiteral ? declared.names.indexOf(split.name) : indexOfName(known, split.name)]
      if (isOwn && (field === undefined || (!isExact && foldedOf(title) === "key"))) return []
      const name = field ?? split.name
      if (taken.has(name)) throw new BadValue(`two columns are named ${quoted(name)}`)
      taken.add(name)
      const type = asked[indexOfName(askedNames, name)]?.type ?? split.type
      const own = (source === "json" && unchecked) || field === undefined ? "any" : declared.typeOf(field)
      return {
        index,
        name,
        type: type ?? own,
        isTyped: type !== undefined,
        dialect: declared.dialect,
        sample: declared.samples.get(name),
        numbers: decimal ?? numbers,
        dates,
        isColumn: true,
      }
    })
    this.#byClass.set(declared, columns)
    return columns
  }

  #valueOf(given: Cell, column: Column, declared: ClassFields): unknown {
    const [{ source, unchecked }, { name, type, sample }] = [this.#options, column]
    const { kind, text } = this.#withoutTags(given, column)
    // A null in a query's JSON is an actor's own value, so the check must see it.
    if (kind === "null" && (unchecked || source === "query")) return null
    const isText = type === undefined || type === "string" || type === "any"
    const isEmpty =
      isText || typeof sample?.data === "string" ? text === "" && kind !== "quoted" : text.trim() === ""
    if (isEmpty) return declared.typeOf(name) === undefined ? null : isText ? "" : LEFT_OUT
    if (source !== "json" && column.dialect === "values" && CONTAINERS.has(type))
      checkNoBareValue(text, column)
    if (source === "csv") return valueOfText(text, column)
    if (kind === "json") return this.#valueOfJson(text, column)
    const isPlainText =
      source === "json" ? type === undefined && !isLikeDate(text) : type === "number" && !column.isTyped
    return isPlainText ? text : valueOfText(text, column)
  }

  #withoutTags(cell: Cell, { type }: Column): Cell {
    if (type === "any" || (CONTAINERS.has(type) && !this.#isMongo)) return cell
    if (cell.kind === "json") return cellOfJson(withoutMongoTags(cell.text))
    return type !== undefined && CONTAINERS.has(type) ? { ...cell, text: withoutMongoTags(cell.text) } : cell
  }

  #valueOfJson(text: string, column: Column): unknown {
    const [{ type, isTyped }, number, isQuery] = [column, Number(text), this.#options.source === "query"]
    if (type === undefined && isQuery && Number.isSafeInteger(number)) throw ambiguity(text, column)
    const isFinal =
      Number.isNaN(number) || type === undefined || type === "any" || (type === "string" && isQuery)
    if (isFinal && !isTyped) return valueOfJson(text, column)
    const dates = column.dates ?? (MILLISECONDS.test(text) ? "milliseconds" : undefined)
    const isInteger = (type === "bigint" || type === "integer") && Number.isSafeInteger(number)
    return valueOfText(isInteger ? String(number) : text, { ...column, numbers: "plain", dates })
  }
}

/** SQL shows an instance of a value class as its data alone, which only a field of that class turns back. */
function checkNoBareValue(text: string, column: Column): void {
  const { name, type } = column
  if (type !== undefined && /^(\[\]|\{\}|\{"\$(set|map)":\[\]\})$/.test(text)) return
  if (type !== undefined && text.includes('"$value"') && hasInstance(valueOfText(text, column))) return
  const choices = type === undefined ? typedNamesOf(text, name) : `${name}:json`
  throw new BadValue(
    `${name} may hold instances of value classes, and a table shows only their data. Copy those with lockstep export. Pass --type ${choices} if it holds none`,
  )
}

/** `text` is one valid JSON value. */
export function cellOfJson(text: string): Cell {
  if (text === "null") return { kind: "null", text: "" }
  return text.startsWith('"') ? { kind: "quoted", text: JSON.parse(text) } : { kind: "json", text }
}

/** Finds a name as it is, or else the only one that differs by letter case, spaces, `_` and `-`. */
export function indexOfName(names: ReadonlyArray<string>, wanted: string): number {
  if (names.includes(wanted)) return names.indexOf(wanted)
  const [folded, own] = [names.map(foldedOf), foldedOf(wanted)]
  return folded.indexOf(own) === folded.lastIndexOf(own) ? folded.indexOf(own) : -1
}

/** Normalising a run of accents takes quadratic time. */
const FOLDED_LENGTH_MAX = 256

function foldedOf(name: string): string {
  if (name.length > FOLDED_LENGTH_MAX) return name
  return name
    .normalize()
    .toLowerCase()
    .replaceAll(/[\s_-]/g, "")
}
