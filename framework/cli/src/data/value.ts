import { OpaqueValue } from "@lockstep/core"
import {
  fromJson,
  InvalidJson,
  type Json,
  type JsonDialect,
  parseJson,
  readJson,
  stringifyJson,
  toJson,
  treeOf,
  treesOf,
} from "@lockstep/runtime/dynamic"

export type Fields = Record<string, unknown>
export type JsonFields = { readonly [name: string]: Json }

/** The user's input is wrong. The message is a clause that names the field. */
export class BadValue extends Error {}

/** `"either"`: a point or a comma, as far as the number itself shows which. `"plain"`: only JavaScript's notation. */
export type NumberStyle = "plain" | "either" | "point" | "comma"

/** Returns a value's type as a class's shape names it. Null and undefined have none. */
export function typeOf(value: unknown): string | undefined {
  if (value === null || value === undefined) return undefined
  if (value instanceof OpaqueValue) return `${value.name} value`
  if (Buffer.isBuffer(value)) return "Buffer"
  return typeof value === "object" ? Object.prototype.toString.call(value).slice(8, -1) : typeof value
}

export function describeType(type: string): string {
  if (type === "null" || type === "undefined") return type
  if (type.endsWith(" value")) return `{"$value":["${type.split(" ")[0]}",…]}`
  return /^[AOi]/.test(type) ? `an ${type.toLowerCase()}` : `a ${type}`
}

/** Returns the JSON form of each field, unfolded into a tree. */
export function jsonOfFields(fields: Fields): JsonFields {
  const json = treesOf(fields)
  for (const name in json) json[name] = toJson(json[name], EXACT)
  return json as JsonFields // each field was converted
}

export function jsonTextOf(value: unknown): string {
  return stringifyJson(toJson(treeOf(value), EXACT))
}

const EXACT = { exact: true }

/** The inverse of {@link jsonOfFields}. Throws {@link BadValue}. */
export function fieldsOfJson(json: JsonFields, dialect: JsonDialect = "values"): Fields {
  const fields: Fields = { ...json }
  for (const name in json)
    if (typeof json[name] === "object")
      fields[name] = readingJson(name, () => readJson(json[name] ?? null, dialect))
  return fields
}

/** Reports the errors of `read` as a {@link BadValue} of `name`. */
export function readingJson<Value>(name: string, read: () => Value): Value {
  try {
    return read()
  } catch (cause) {
    if (!(cause instanceof InvalidJson)) throw cause
    throw new BadValue(`${name}${/^($|\[)/.test(cause.path) ? "" : "."}${cause.path} ${cause.problem}`)
  }
}

/** Returns the value of this type that plain JSON stands for, or else the value as it is. */
export function converted(value: unknown, type: string, name: string): unknown {
  if (type === "bigint" && typeof value === "number" && Number.isSafeInteger(value)) return BigInt(value)
  if (type === "Date" && typeof value === "string") return dateOf(value, name)
  if (type === "Buffer" && value instanceof Uint8Array && !Buffer.isBuffer(value)) return Buffer.from(value)
  if (type === "Set" && Array.isArray(value)) return new Set(value)
  if (type === "Array" && value instanceof Set) return [...value]
  return type === "Map" && typeOf(value) === "Object" ? new Map(Object.entries(Object(value))) : value
}

/** The field that a text is parsed for. Its type and dialect decide how the text becomes a value. */
export interface TextField {
  readonly name: string
  readonly type: string | undefined
  readonly dialect: JsonDialect
  /** The result of {@link sampleOf} for the field. */
  readonly sample?: OpaqueValue | undefined
}

/** Returns `value` if it is an instance whose data holds no other instance. Such data alone can stand for one. */
export function sampleOf(value: unknown): OpaqueValue | undefined {
  return value instanceof OpaqueValue && !jsonTextOf(value.data).includes('{"$value":') ? value : undefined
}

/** Reads a CSV cell or a command's argument as a value of a field. Throws {@link BadValue}, and never guesses. */
export function valueOfText(whole: string, field: TextField, numbers: NumberStyle): unknown {
  const [{ name, type, dialect, sample }, text] = [field, whole.trim()]
  if (type?.endsWith(" value") && !/^\{\s*"\$value"/.test(text)) {
    const { data, name: ofClass } = sample ?? fail(name, describeType(type), text)
    const isDecimal = typeof data === "string" && /^-?\d+(\.\d+)?$/.test(data)
    const inner = { name, dialect, type: isDecimal ? "decimal" : typeOf(data) }
    return new OpaqueValue(ofClass, valueOfText(whole, inner, numbers))
  }
  if (type === "string" || (type === undefined && !LIKE_JSON.test(text))) return whole
  if (type === undefined)
    throw new BadValue(
      `${name} has no type, so ${quoted(text)} may be text or JSON. Call it ${name}:text or ${name}:json`,
    )
  if (type === "Date" && !text.startsWith("{")) return dateOf(text, name)
  if (type === "boolean") return BOOLEANS.get(text.toLowerCase()) ?? fail(name, "true or false", text)
  if (!NUMERIC.has(type) || text.startsWith("{"))
    return converted(
      readingJson(name, () => readJson(parseJson(text), dialect)),
      type,
      name,
    )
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

/** Splits `zip:text` or `zip:json` into a name and the type that it asks for. */
export function splitTypedName(text: string): { readonly name: string; readonly type: string | undefined } {
  const [, name = text, suffix] = /^(.+):(text|json)$/is.exec(text) ?? []
  return { name, type: suffix && (suffix.toLowerCase() === "text" ? "string" : "JSON") }
}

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
  let text = given.replace(/^\+/, "").replace(/^−/, "-")
  if (style === "either" && /^-?[1-9]\d{0,2}[.,]\d{3}$/.test(text)) return undefined
  if (style === "point" || style === "comma")
    text = text.replace(GROUPED[style], (whole) => whole.replaceAll(/[^-\d]/g, ""))
  if (style === "comma" && text.includes(".")) return undefined
  if (style === "comma" || style === "either") text = text.replace(",", ".")
  return /^-?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i.test(text) ? text : undefined
}

/** A time without a zone is in UTC, so that the result does not depend on the machine. */
function dateOf(text: string, name: string): unknown {
  const [, day, time = "00:00", seconds = ":00", hours = "+00", minutes = "00"] =
    DATE.exec(text.replaceAll("/", "-")) ?? []
  try {
    return fromJson({ $date: `${day}T${time}${seconds}${hours}:${minutes}` })
  } catch {
    return fail(name, "a date such as 2030-01-31 or 2030-01-31T12:00:00Z", text)
  }
}

const DATE =
  /^([+-]?\d{4,6}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)? ?(?:Z|UTC|([+-]\d\d):?(\d\d)?)?)?$/i

function fail(name: string, form: string, text: string, hint = ""): never {
  throw new BadValue(`${name} must be ${form}, but is ${quoted(text)}${hint}`)
}

export function quoted(text: string): string {
  return JSON.stringify(text.length > 60 ? `${text.slice(0, 60)}…` : text)
}
