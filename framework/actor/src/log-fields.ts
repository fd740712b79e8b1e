import { types } from "node:util"

// Only replicas that log a line copy its fields. A getter or a `toJSON` could change the actor on those replicas
// alone, so this file calls neither.

/** A value in the fields of a log line. */
export type LogValue = string | number | boolean | null | ReadonlyArray<LogValue> | LogFields

/** The fields of a log line, as JSON data. */
export interface LogFields {
  readonly [name: string]: LogValue
}

const DEPTH_MAX = 8
/** The approximate limit on the text of a message, and on that of a line's fields. */
const CHARACTERS_MAX = 8192
/** The characters charged for each value, in addition to its text. */
const VALUE_CHARACTERS = 8
const CUT = "…"

/** Copies the second argument of a logger's method. A value that has no fields becomes one field. */
export function logFieldsOf(fields: unknown): LogFields {
  if (fields === undefined) return {}
  const copy = new Copier().copy(fields, 0)
  if (isFields(copy)) return copy
  return types.isNativeError(fields) ? { error: copy } : { value: copy }
}

/** Converts the first argument of a logger's method to text. */
export function logTextOf(message: unknown): string {
  const copy = new Copier().copy(message, 0)
  return typeof copy === "string" ? copy : JSON.stringify(copy)
}

function isFields(value: LogValue): value is LogFields {
  return typeof value === "object" && value !== null && !Array.isArray(value)
}

class Copier {
  #room = CHARACTERS_MAX
  readonly #ancestors = new Set<object>()

  copy(value: unknown, depth: number): LogValue {
    if (typeof value === "string") return this.#text(value)
    if (typeof value === "bigint" || typeof value === "symbol") return this.#text(value.toString())
    if (typeof value === "number") return Number.isFinite(value) ? value : String(value)
    if (typeof value === "boolean") return value
    if (typeof value === "function") return "[function]"
    if (typeof value !== "object" || value === null) return null
    if (this.#ancestors.has(value)) return "[circular]"
    if (depth >= DEPTH_MAX) return CUT
    this.#ancestors.add(value)
    const copy = this.#object(value, depth + 1)
    this.#ancestors.delete(value)
    return copy
  }

  #object(value: object, depth: number): LogValue {
    if (types.isProxy(value)) return "[proxy]"
    if (types.isDate(value)) return new Date(Date.prototype.getTime.call(value)).toJSON() ?? "Invalid Date"
    if (types.isNativeError(value)) return this.#text(value.stack ?? value.message)
    if (types.isUint8Array(value))
      return this.#text(Buffer.from(value.subarray(0, CHARACTERS_MAX)).toString("base64"))
    if (value instanceof URL) return this.#text(value.href)
    if (types.isMap(value)) return this.#items(Map.prototype.entries.call(value), depth)
    if (types.isSet(value)) return this.#items(Set.prototype.values.call(value), depth)
    return Array.isArray(value) ? this.#items(itemsOf(value), depth) : this.#fields(value, depth)
  }

  #items(items: Iterable<unknown>, depth: number): LogValue {
    const copies: Array<LogValue> = []
    for (const item of items) {
      if (!this.#hasRoomFor("")) return [...copies, CUT]
      copies.push(this.copy(item, depth))
    }
    return copies
  }

  #fields(value: object, depth: number): LogFields {
    const copies: Array<readonly [string, LogValue]> = []
    for (const name of Object.keys(value)) {
      if (!this.#hasRoomFor(name)) return Object.fromEntries([...copies, [CUT, CUT] as const])
      const field = fieldOf(value, name)
      if (field !== undefined) copies.push([name, this.copy(field, depth)])
    }
    return Object.fromEntries(copies)
  }

  #hasRoomFor(name: string): boolean {
    this.#room -= VALUE_CHARACTERS + name.length
    return this.#room >= 0
  }

  #text(text: string): string {
    const room = Math.max(0, this.#room)
    this.#room -= text.length
    return text.length <= room ? text : `${text.slice(0, room).toWellFormed()}${CUT}`
  }
}

function* itemsOf(array: ReadonlyArray<unknown>): Generator {
  for (let index = 0; index < array.length; index++) yield fieldOf(array, index)
}

function fieldOf(owner: object, name: string | number): unknown {
  const descriptor = Object.getOwnPropertyDescriptor(owner, name) ?? {}
  return "get" in descriptor ? "[getter]" : descriptor.value
}
