import { OpaqueValue, Table, type TableKey } from "@lockstep/core"
import {
  InvalidJson,
  type Json,
  type JsonDialect,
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

/** Separates an actor's tables from its other fields. */
export function splitTables(fields: Fields): {
  readonly plain: Fields
  readonly tables: ReadonlyArray<readonly [name: string, table: Table<TableKey, unknown>]>
} {
  if (!Object.values(fields).some((value) => value instanceof Table)) return { plain: fields, tables: [] }
  const entries = Object.entries(fields)
  return {
    plain: Object.fromEntries(entries.filter(([, value]) => !(value instanceof Table))),
    tables: entries.flatMap(([name, value]) => (value instanceof Table ? [[name, value] as const] : [])),
  }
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

/** Returns `value` if it is an instance whose data holds no other instance. Such data alone can stand for one. */
export function sampleOf(value: unknown): OpaqueValue | undefined {
  return value instanceof OpaqueValue && !jsonTextOf(value.data).includes('{"$value":') ? value : undefined
}

export function quoted(text: string): string {
  return JSON.stringify(text.length > 60 ? `${text.slice(0, 60)}…` : text)
}

/** Whether a value is or holds an instance of a value class. */
export function hasInstance(value: unknown): boolean {
  const [named, bare] = [false, true].map((one) => stringifyJson(toJson(value, { exact: true, bare: one })))
  return named !== bare
}
