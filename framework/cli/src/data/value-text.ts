import { OpaqueValue } from "@lockstep/core"
import { type JsonDialect, parseJson, readJson } from "@lockstep/runtime/dynamic"
import { dateAdviceOf, dateOfText, type DateStyle, isLikeDate } from "./date-text.ts"
import { itemsOfPostgresArray, jsonOfPython } from "./foreign-literals.ts"
import { checkJsonLimits } from "./json-source.ts"
import { BadValue, describeType, quoted, readingJson, typeOf } from "./value.ts"

/** `"either"`: a point or a comma, as far as the number itself shows which. `"plain"`: only JavaScript's notation. */
export type NumberStyle = "plain" | "either" | "point" | "comma"

/** The field that a text is parsed for. Its type and dialect decide how the text becomes a value. */
export interface TextField {
  readonly name: string
  /** Undefined if the field starts as null. `"any"` takes a value as it is. */
  readonly type: string | undefined
  readonly dialect: JsonDialect
  /** The result of `sampleOf` for the field. */
  readonly sample?: OpaqueValue | undefined
  readonly numbers?: NumberStyle
  readonly dates?: DateStyle | undefined
  /** Whether the text comes from a file, so that a refusal may name the options of an import. */
  readonly isColumn?: boolean
}

/** Reads a cell or a command's argument as a value of a field. Throws {@link BadValue}, and never guesses. */
export function valueOfText(whole: string, field: TextField): unknown {
  const [{ name, type, sample }, text] = [field, whole.trim()]
  if (type?.endsWith(" value") && !/^\{\s*"\$value"/.test(text)) {
    const { data, name: ofClass } = sample ?? fail(name, describeType(type), text)
    const isDecimal = typeof data === "string" && /^-?\d+(\.\d+)?$/.test(data)
    return new OpaqueValue(
      ofClass,
      valueOfText(whole, { ...field, type: isDecimal ? "decimal" : typeOf(data) }),
    )
  }
  if (type === undefined && (LIKE_JSON.test(text) || isLikeDate(text))) throw ambiguity(text, field)
  if (type === undefined || type === "string" || type === "any") return whole
  if (type === "boolean") return BOOLEANS.get(text.toLowerCase()) ?? fail(name, "true or false", text)
  if (type === "Date" && !text.startsWith("{")) return dateOf(text, field)
  if (NUMERIC.has(type) && !text.startsWith("{")) return numberOf(whole, field)
  return converted(postgresValueOf(text, field) ?? valueOfJson(jsonOfPython(text), field), type, name)
}

/** Reads the JSON form, whatever the field's type. Throws {@link BadValue}. */
export function valueOfJson(text: string, { name, dialect }: TextField): unknown {
  checkJsonLimits(name, text)
  return readingJson(name, () => readJson(parseJson(text), dialect))
}

/** Returns the refusal that asks for the type of a field that starts as null. */
export function ambiguity(text: string, { name, isColumn }: TextField): BadValue {
  return new BadValue(
    `${name} has no type, so ${quoted(text)} is ambiguous. ${isColumn ? "Pass --type" : "Call it"} ${typedNamesOf(text, name)}`,
  )
}

/** Lists the types that a text may have, as in `paidAt:date or paidAt:text`. */
export function typedNamesOf(text: string, name: string): string {
  const fits = {
    date: isLikeDate(text),
    number: /^[-+]?\d[\d.,]*(e[+-]?\d+)?$/i.test(text),
    bigint: /^[-+]?\d+$/.test(text),
    boolean: BOOLEANS.has(text.toLowerCase()),
    json: /^(["[{]|null$)/.test(text),
  }
  const names = Object.entries(fits).flatMap(([type, isFit]) => (isFit ? `${name}:${type}` : []))
  return new Intl.ListFormat("en", { type: "disjunction" }).format([...names, `${name}:text`])
}

/** Returns the value of this type that plain JSON stands for, or else the value as it is. */
export function converted(value: unknown, type: string, name: string): unknown {
  if (type === "bigint" && typeof value === "number" && Number.isSafeInteger(value)) return BigInt(value)
  if (type === "Date" && typeof value === "string") return dateOf(value, { name })
  if (type === "Buffer" && value instanceof Uint8Array && !Buffer.isBuffer(value)) return Buffer.from(value)
  if (type === "Set" && Array.isArray(value)) return new Set(value)
  if (type === "Array" && value instanceof Set) return [...value]
  return type === "Map" && typeOf(value) === "Object" ? new Map(Object.entries(Object(value))) : value
}

/** The types that a user may give a column or an assignment. */
export const NAMED_TYPES: ReadonlyMap<string, string> = new Map(
  Object.entries({
    text: "string",
    number: "number",
    bigint: "bigint",
    boolean: "boolean",
    date: "Date",
    json: "JSON",
  }),
)

/** Splits a name such as `zip:text` into the field and the type that it asks for. */
export function splitTypedName(text: string): { readonly name: string; readonly type: string | undefined } {
  const colon = text.lastIndexOf(":")
  const type = colon > 0 ? NAMED_TYPES.get(text.slice(colon + 1).toLowerCase()) : undefined
  return { name: type === undefined ? text : text.slice(0, colon), type }
}

function dateOf(
  text: string,
  { name, dates, isColumn }: Pick<TextField, "name" | "dates" | "isColumn">,
): unknown {
  const form = "a date such as 2030-01-31 or 2030-01-31T12:00:00Z"
  return dateOfText(text, dates) ?? fail(name, form, text, isColumn ? dateAdviceOf(text) : "")
}

function postgresValueOf(text: string, { name, type }: TextField): unknown {
  if ((type === "Uint8Array" || type === "Buffer") && !text.startsWith("{"))
    return /^\\x[\da-f]*$/i.test(text) && text.length % 2 === 0
      ? new Uint8Array(Buffer.from(text.slice(2), "hex"))
      : fail(name, 'bytes such as \\x0102 or {"$bytes":"AQI="}', text)
  const items = type === "Array" || type === "Set" ? itemsOfPostgresArray(text) : undefined
  const texts = items?.filter((item) => item !== null) ?? []
  if (
    texts.length > 0 &&
    texts.every((item) => LIKE_JSON.test(item) || /^[tf]$/.test(item) || isLikeDate(item))
  )
    fail(name, "an array whose items show their type", text, ". Select the column with to_json()")
  return items
}

function numberOf(whole: string, { name, type, numbers = "plain" }: TextField): unknown {
  const text = whole.trim()
  if (type === "number" && /^nan$/i.test(text)) return Number.NaN
  if (type === "number" && INFINITY.test(text)) return text.startsWith("-") ? -Infinity : Infinity
  const digits = plainNumberOf(text, numbers)
  if (digits === undefined) {
    const isStyled = (plainNumberOf(text, "point") ?? plainNumberOf(text, "comma")) !== undefined
    if (type === "decimal" && !isStyled) return whole // `decode` may know it, as with "Infinity"
    const hint = isStyled
      ? ". Leave out the thousands separators, or import with --decimal point or comma"
      : ""
    return fail(name, isStyled ? "an unambiguous number" : "a number", text, hint)
  }
  if (type === "decimal") return digits
  const [, integer] = /^(-?\d{1,4096})(?:\.0*)?$/.exec(digits) ?? []
  if (type !== "number") return BigInt(integer ?? fail(name, "an integer", text))
  const value = Number(digits)
  const isExact = Number.isFinite(value) && (integer === undefined || BigInt(value) === BigInt(integer))
  return isExact ? value : fail(name, "small enough for a number", text)
}

/** SQLite writes an infinity into JSON as a number with the exponent 999. */
const INFINITY = /^[+-]?(inf|infinity|1e999|9\.0e\+999)$/i
const NUMBER_LENGTH_MAX = 8192
const LIKE_JSON = /^(["[{].*|true|false|null|[-+]?\d[\d.,]*(e[+-]?\d+)?)$/is
/** A decimal is a number that stays text, as the data of a value class. */
const NUMERIC: ReadonlySet<string> = new Set(["number", "bigint", "integer", "decimal"])
const BOOLEANS: ReadonlyMap<string, boolean> = new Map([
  ...["true", "t", "yes", "y", "1"].map((word) => [word, true] as const),
  ...["false", "f", "no", "n", "0"].map((word) => [word, false] as const),
])
const GROUPED = {
  point: /^-?[1-9]\d{0,2}([,'’\s]\d{3})+(?=\.|$)/,
  comma: /^-?[1-9]\d{0,2}([.'’\s]\d{3})+(?=,|$)/,
}

/** Returns the number in JavaScript's notation, or undefined if the text is none in this style. */
function plainNumberOf(given: string, style: NumberStyle): string | undefined {
  if (given.length > NUMBER_LENGTH_MAX) return undefined
  let text = given.replace(/^\+/, "").replace(/^−/, "-")
  if (style === "either" && /^-?[1-9]\d{0,2}[.,]\d{3}$/.test(text)) return undefined
  if (style === "point" || style === "comma")
    text = text.replace(GROUPED[style], (whole) => whole.replaceAll(/[^-\d]/g, ""))
  if (style === "comma" && text.includes(".")) return undefined
  if (style === "comma" || style === "either") text = text.replace(",", ".")
  return /^-?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i.test(text) ? text : undefined
}

function fail(name: string, form: string, text: string, hint = ""): never {
  throw new BadValue(`${name} must be ${form}, but is ${quoted(text)}${hint}`)
}
