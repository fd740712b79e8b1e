import { inheritsFromDate, OpaqueValue } from "@lockstep/core"

/**
 * One call as its client observed it. A history is a list of operations in any order, and is the
 * linearizability checker's only input. Omit operations that definitely did not take effect.
 */
export interface Operation<Input = unknown, Output = unknown> {
  /** Name of the calling client. */
  readonly client: string
  /** Key of the called object. Each object is checked independently. */
  readonly key: string
  /** Start time of the call, in any unit, on a monotonic clock that all clients share. */
  readonly call: number
  /**
   * Return time of the call, on the same clock and not before `call`. Undefined if the operation is
   * indeterminate: the caller never learned the outcome, so it may have taken effect at any time after
   * `call`, or never.
   */
  readonly return: number | undefined
  /** The request, such as `["add", 2]`. Must be a value that a history file can store. */
  readonly input: Input
  /**
   * The result. Undefined if and only if `return` is undefined. For a method without a result, use
   * `{ returned: undefined }`.
   */
  readonly output: Output | undefined
}

/**
 * Serialises a history as JSON Lines, one operation per line, in the given order. The format is described in
 * docs/reference/history-format.md.
 *
 * Throws TypeError for a value that the format cannot store, or an operation that {@link readHistory} would
 * reject.
 *
 * @example
 * ```ts
 * import { writeHistory } from "lockstep/testing"
 *
 * const text = writeHistory([
 *   { client: "c1", key: "a", call: 0, return: 5, input: ["add", 2], output: { returned: 2 } },
 * ])
 * ```
 */
export function writeHistory(operations: ReadonlyArray<Operation>): string {
  return operations.map((operation, index) => `${line(operation, index)}\n`).join("")
}

/**
 * Parses the text of a history file into operations, in file order. Skips empty lines. Throws
 * {@link MalformedHistory} for an invalid line.
 *
 * @example
 * ```ts
 * import { readHistory } from "lockstep/testing"
 *
 * declare const fileContents: string
 *
 * const operations = readHistory(fileContents)
 * ```
 */
export function readHistory(text: string): ReadonlyArray<Operation> {
  return text
    .split("\n")
    .flatMap((json, index) => (json.trim() === "" ? [] : [parseOperation(json, index + 1)]))
}

/**
 * Returns a value's JSON in the history file format. Object keys are sorted, so equal values give equal
 * strings. Throws TypeError like {@link writeHistory}.
 */
export function canonicalJsonOf(value: unknown): string {
  return JSON.stringify(toJson(value))
}

/**
 * Thrown by {@link readHistory} for a line that is not a valid operation.
 *
 * Effect: No operations are returned.
 *
 * Remedy: Correct the line. The format is described in docs/reference/history-format.md.
 */
export class MalformedHistory extends Error {
  readonly _tag = "MalformedHistory"
  override readonly name = "MalformedHistory"
  /** Number of the invalid line, starting at 1. */
  readonly line: number

  constructor(lineNumber: number, detail: string, options?: ErrorOptions) {
    super(`line ${lineNumber}: ${detail}`, options)
    this.line = lineNumber
  }
}

const FIELDS = ["client", "key", "call", "return", "input", "output"]
const DEPTH_MAX = 100
const TOO_DEEP = `the value is circular or nested deeper than ${DEPTH_MAX} levels`

type Json = null | boolean | number | string | ReadonlyArray<Json> | { readonly [key: string]: Json }

function line(operation: Operation, index: number): string {
  const { client, key, call, input, output } = operation
  try {
    assertOperation(operation)
    const fields = { client, key, call, return: operation.return ?? null }
    return JSON.stringify({ ...fields, input: toJson(input), output: toJson(output) })
  } catch (cause) {
    throw new TypeError(`operation ${index}: ${messageOf(cause)}`, { cause })
  }
}

function parseOperation(json: string, lineNumber: number): Operation {
  try {
    const fields: unknown = JSON.parse(json)
    if (!isObject(fields)) throw new TypeError("an operation must be a JSON object")
    const missing = FIELDS.find((field) => !Object.hasOwn(fields, field))
    if (missing !== undefined) throw new TypeError(`the field ${missing} is missing`)
    const unknown = Object.keys(fields).find((field) => !FIELDS.includes(field))
    if (unknown !== undefined) throw new TypeError(`unknown field ${unknown}`)
    const operation = {
      client: fields["client"],
      key: fields["key"],
      call: fields["call"],
      return: fields["return"] === null ? undefined : fields["return"],
      input: fromJson(fields["input"]),
      output: fromJson(fields["output"]),
    }
    assertOperation(operation)
    return operation
  } catch (cause) {
    throw new MalformedHistory(lineNumber, messageOf(cause), { cause })
  }
}

/**
 * Throws TypeError unless `fields` form a valid operation. Does not validate the values of `input` and
 * `output`.
 */
export function assertOperation(fields: {
  readonly [Field in keyof Operation]: unknown
}): asserts fields is Operation {
  const { client, key, call, return: returned, output } = fields
  if (typeof client !== "string") throw new TypeError("the field `client` must be a string")
  if (typeof key !== "string") throw new TypeError("the field `key` must be a string")
  if (!isTime(call)) throw new TypeError("the field `call` must be a finite number")
  if ((returned === undefined) !== (output === undefined))
    throw new TypeError(
      "the fields `return` and `output` must both be set (completed call) or both be unset (unknown outcome)",
    )
  if (returned === undefined) return
  if (!isTime(returned)) throw new TypeError("the field `return` must be a finite number")
  if (returned < call) throw new TypeError("the operation's `return` time is before its `call` time")
}

function messageOf(cause: unknown): string {
  return cause instanceof Error ? cause.message : String(cause)
}

function isTime(value: unknown): value is number {
  return typeof value === "number" && Number.isFinite(value)
}

function isObject(value: unknown): value is { readonly [key: string]: unknown } {
  return typeof value === "object" && value !== null && !Array.isArray(value)
}

function toJson(value: unknown, depth = 0): Json {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value
    case "number":
      return Number.isFinite(value) && !Object.is(value, -0)
        ? value
        : { $number: Object.is(value, -0) ? "-0" : String(value) }
    case "bigint":
      return { $bigint: String(value) }
    case "undefined":
      return { $undefined: true }
    case "object":
      return value === null ? null : containerToJson(value, depth + 1)
    default:
      throw new TypeError(`a history cannot hold a ${typeof value}`)
  }
}

function containerToJson(value: object, depth: number): Json {
  if (depth > DEPTH_MAX) throw new TypeError(TOO_DEEP)
  const items = (all: Iterable<unknown>): ReadonlyArray<Json> =>
    Array.from(all, (item) => toJson(item, depth))
  if (Array.isArray(value)) return items(value)
  if (value instanceof Map) return { $map: Array.from(value, items) }
  if (value instanceof Set) return { $set: items(value) }
  if (inheritsFromDate(value)) return { $date: Number.isNaN(value.getTime()) ? null : value.toISOString() }
  if (value instanceof Uint8Array) return { $bytes: Buffer.from(value).toString("base64") }
  if (value instanceof OpaqueValue) return { $value: items([value.name, value.data]) }
  const prototype: unknown = Object.getPrototypeOf(value)
  if (prototype !== Object.prototype && prototype !== null)
    throw new TypeError(
      "a call history can contain only plain data, but an input or output contains a class instance",
    )
  const keys = Object.keys(value).toSorted()
  return Object.fromEntries(
    keys.map((key) => [key.startsWith("$") ? `$${key}` : key, toJson(Reflect.get(value, key), depth)]),
  )
}

function fromJson(json: unknown, depth = 0): unknown {
  if (depth > 2 * DEPTH_MAX) throw new TypeError(TOO_DEEP)
  if (Array.isArray(json)) return json.map((item) => fromJson(item, depth + 1))
  if (!isObject(json)) return json
  const keys = Object.keys(json)
  const tag = keys.find((key) => key.startsWith("$") && !key.startsWith("$$"))
  if (tag === undefined)
    return Object.fromEntries(
      keys.map((key) => [key.startsWith("$") ? key.slice(1) : key, fromJson(json[key], depth + 1)]),
    )
  if (keys.length > 1)
    throw new TypeError(`an object with the type tag ${tag} as a key must have no other keys`)
  return fromTaggedJson(tag, json[tag], depth + 1)
}

function fromTaggedJson(tag: string, content: unknown, depth: number): unknown {
  const malformed = new TypeError(`invalid value ${JSON.stringify(content)} for the type tag ${tag}`)
  switch (tag) {
    case "$undefined":
      if (content !== true) throw malformed
      return undefined
    case "$number":
      if (content === "-0") return -0
      if (content !== "NaN" && content !== "Infinity" && content !== "-Infinity") throw malformed
      return Number(content)
    case "$bigint":
      if (typeof content !== "string" || !/^(0|-?[1-9]\d*)$/.test(content)) throw malformed
      return BigInt(content)
    case "$value":
      if (!Array.isArray(content) || content.length !== 2 || typeof content[0] !== "string") throw malformed
      return new OpaqueValue(content[0], fromJson(content[1], depth))
    case "$date":
      return dateOf(content, malformed)
    case "$bytes":
      return bytesOf(content, malformed)
    case "$set":
      if (!Array.isArray(content)) throw malformed
      return new Set(content.map((item) => fromJson(item, depth)))
    case "$map":
      if (!Array.isArray(content)) throw malformed
      return new Map(content.map((pair) => pairOf(pair, depth, malformed)))
    default:
      throw new TypeError(`unknown type tag ${tag}`)
  }
}

function dateOf(content: unknown, malformed: TypeError): Date {
  if (content === null) return new Date(Number.NaN)
  const date = new Date(typeof content === "string" ? content : Number.NaN)
  if (Number.isNaN(date.getTime()) || date.toISOString() !== content) throw malformed
  return date
}

function bytesOf(content: unknown, malformed: TypeError): Uint8Array {
  if (typeof content !== "string") throw malformed
  const bytes = new Uint8Array(Buffer.from(content, "base64"))
  if (Buffer.from(bytes).toString("base64") !== content) throw malformed
  return bytes
}

function pairOf(pair: unknown, depth: number, malformed: TypeError): [unknown, unknown] {
  if (!Array.isArray(pair) || pair.length !== 2) throw malformed
  return [fromJson(pair[0], depth), fromJson(pair[1], depth)]
}
