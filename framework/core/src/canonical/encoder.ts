import type { ByteWriter } from "../bytes.ts"
import { VARINT_BIGINT_MAX, NESTING_DEPTH_MAX, type EncodingPurpose, ValueTag } from "./format.ts"

// Replicas vote on the `Unsupported` messages in this file. Change these texts only with `SEMANTICS_VERSION`.

/**
 * Thrown when a value cannot be represented in Lockstep's canonical (deterministic) binary encoding. `path`
 * locates the unsupported part within the value.
 */
export class Unsupported extends TypeError {
  readonly _tag = "Unsupported"
  override readonly name = "Unsupported"
  readonly path: string
  readonly reason: string

  constructor(path: string, reason: string, options?: ErrorOptions) {
    super(`${path} ${reason}`, options)
    this.path = path
    this.reason = reason
  }
}

/** The encoder's settings and its current path within the value. */
export interface EncoderState {
  readonly purpose: EncodingPurpose
  /**
   * The objects that the encoder has visited so far. Defined only when encoding actor state, which must not
   * refer to the same object twice.
   */
  readonly visited: Set<object> | undefined
  /**
   * The path from the root value to the value being encoded. For each nesting level, `kinds` holds the
   * container's `ValueTag`, and `keys` holds the key or index within that container. The path is formatted as
   * text only for an error message.
   */
  readonly kinds: Array<number>
  readonly keys: Array<unknown>
}

/** Writes one value. Throws {@link Unsupported} with a path relative to the root value. */
export function writeValue(writer: ByteWriter, value: unknown, writing: EncoderState, depth: number): void {
  switch (typeof value) {
    case "string":
      return writeString(writer, value)
    case "number":
      return writeNumber(writer, value)
    case "bigint":
      return writeBigint(writer, value)
    case "boolean":
      return writer.byte(value ? ValueTag.True : ValueTag.False)
    case "undefined":
      return writer.byte(ValueTag.Undefined)
    case "object":
      return value === null ? writer.byte(ValueTag.Null) : writeContainer(writer, value, writing, depth)
    default:
      throw unsupportedAt(writing, depth, `is a ${typeof value}: only data can be replicated`)
  }
}

/** Writes the fields of an object, regardless of its class. */
export function writeFields(writer: ByteWriter, value: object, writing: EncoderState): void {
  if (
    Array.isArray(value) ||
    value instanceof Map ||
    value instanceof Set ||
    value instanceof Date ||
    value instanceof Uint8Array
  )
    throw unsupportedAt(
      writing,
      0,
      "holds more than its fields, and they are all that is kept: put it into one",
    )
  writeObject(writer, value, writing, 0)
}

function writeString(writer: ByteWriter, text: string): void {
  if (text.isWellFormed()) {
    writer.byte(ValueTag.String)
    writer.string(text)
  } else {
    writer.byte(ValueTag.IllFormedString)
    writer.bytes(Buffer.from(text, "utf16le"))
  }
}

function writeNumber(writer: ByteWriter, value: number): void {
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
    writer.byte(value >= 0 ? ValueTag.Natural : ValueTag.Negative)
    writer.varint(value >= 0 ? value : -1 - value)
  } else {
    writer.byte(ValueTag.Float)
    writer.float64(Number.isNaN(value) ? Number.NaN : value)
  }
}

function writeBigint(writer: ByteWriter, value: bigint): void {
  if (value >= 0n ? value <= VARINT_BIGINT_MAX : value >= -VARINT_BIGINT_MAX) {
    writer.byte(value >= 0n ? ValueTag.BigNatural : ValueTag.BigNegative)
    writer.varint(value >= 0n ? Number(value) : -1 - Number(value))
  } else {
    writer.byte(value > 0n ? ValueTag.BigPositiveBytes : ValueTag.BigNegativeBytes)
    const hex = (value > 0n ? value : -value).toString(16)
    writer.bytes(Buffer.from(hex.length % 2 === 0 ? hex : `0${hex}`, "hex"))
  }
}

/**
 * Writes an object, array, Map, Set, Date or byte array, choosing the encoding by the value's exact
 * prototype. Instances of subclasses are rejected, because decoding could not restore their behaviour.
 */
function writeContainer(writer: ByteWriter, value: object, writing: EncoderState, depth: number): void {
  if (depth >= NESTING_DEPTH_MAX)
    throw unsupportedAt(writing, depth, `is nested deeper than ${NESTING_DEPTH_MAX} levels, or cyclic`)
  if (writing.visited !== undefined) markVisited(writing.visited, value, writing, depth)
  writeAs(Object.getPrototypeOf(value), writer, value, writing, depth)
}

function writeAs(
  prototype: unknown,
  writer: ByteWriter,
  value: object,
  writing: EncoderState,
  depth: number,
): void {
  if (Array.isArray(value) && prototype === Array.prototype) return writeArray(writer, value, writing, depth)
  switch (prototype) {
    case Object.prototype:
      return writeObject(writer, value, writing, depth)
    case Map.prototype:
      return writeMap(writer, value as Map<unknown, unknown>, writing, depth) // a fake throws when read
    case Set.prototype:
      return writeSet(writer, value as Set<unknown>, writing, depth) // a fake throws when read
    case Date.prototype:
      return writeDate(writer, value as Date, writing, depth) // a fake throws when read
    case Uint8Array.prototype:
      return writeBytes(writer, value as Uint8Array) // a fake throws when read
    case Buffer.prototype:
      if (writing.purpose === "state")
        throw unsupportedAt(writing, depth, "is a Buffer: recovery makes it a Uint8Array, so keep it as one")
      return writeBytes(writer, value as Buffer) // a fake throws when read
    case null:
      if (writing.purpose === "state")
        throw unsupportedAt(
          writing,
          depth,
          "has no prototype: recovery gives it one, so use a Map or a plain object",
        )
      return writeObject(writer, value, writing, depth)
    default: {
      const here = writing.purpose === "value" ? localPrototypeFor(prototype) : undefined
      if (here !== undefined) return writeAs(here, writer, value, writing, depth)
      throw unsupportedAt(
        writing,
        depth,
        `is ${nameOfClass(value)}: use plain objects, arrays, Map, Set, Date or Uint8Array`,
      )
    }
  }
}

const LOCAL_PROTOTYPES: ReadonlyMap<unknown, unknown> = new Map(
  [Object, Array, Map, Set, Date, Uint8Array].map((made) => [made.name, made.prototype]),
)

/**
 * Given a built-in prototype from another JavaScript realm, such as that realm's `Map.prototype`, returns
 * this realm's equivalent. This is needed when Lockstep runs inside a test runner or `node:vm` context:
 * objects that Node itself creates, such as a `fetch` result, then have the outer realm's prototypes.
 */
function localPrototypeFor(prototype: unknown): unknown {
  if (typeof prototype !== "object" || prototype === null) return undefined
  const made: unknown = Object.getOwnPropertyDescriptor(prototype, "constructor")?.value
  if (typeof made !== "function" || made.prototype !== prototype) return undefined
  const here = LOCAL_PROTOTYPES.get(made.name)
  const isBuiltIn = here !== undefined && NATIVE.test(Function.prototype.toString.call(made))
  return isBuiltIn ? here : undefined
}

const NATIVE = /\{\s*\[native code\]\s*\}$/

function markVisited(visited: Set<object>, value: object, writing: EncoderState, depth: number): void {
  // Two views of the same ArrayBuffer count as a shared object.
  const held = value instanceof Uint8Array ? value.buffer : value
  if (visited.has(held))
    throw unsupportedAt(
      writing,
      depth,
      "is reachable by two paths: state is a tree, so store a copy or a key instead",
    )
  visited.add(held)
}

/** Writes an array, regardless of its prototype. */
export function writeArray(
  writer: ByteWriter,
  value: ReadonlyArray<unknown>,
  writing: EncoderState,
  depth: number,
): void {
  const { length } = value // read once: an item's getter could change it
  writer.byte(ValueTag.Array)
  writer.varint(length)
  writing.kinds[depth] = ValueTag.Array
  for (let i = 0; i < length; i++) {
    const item = value[i]
    writing.keys[depth] = i
    if (item === undefined && !Object.hasOwn(value, i))
      throw unsupportedAt(writing, depth + 1, "is a hole: an array has a value at every index")
    writeValue(writer, item, writing, depth + 1)
  }
  // Listing keys allocates a string per item, so check only state. Arguments and results just lose extra
  // properties.
  if (writing.purpose === "state" && Object.keys(value).length !== length)
    throw unsupportedAt(writing, depth, "is an array with properties beside its items: they would be lost")
}

function writeObject(writer: ByteWriter, value: object, writing: EncoderState, depth: number): void {
  const keys = Object.keys(value)
  if (Object.getOwnPropertyNames(value).length !== keys.length)
    throw unsupportedAt(writing, depth, "has a property that is not enumerable: it would be lost")
  if (Object.getOwnPropertySymbols(value).length > 0)
    throw unsupportedAt(writing, depth, "has a symbol as a key")
  if (writing.purpose === "value" && keys.length > 1) keys.sort()
  writer.byte(ValueTag.Object)
  writer.varint(keys.length)
  writing.kinds[depth] = ValueTag.Object
  for (const key of keys) {
    const property = Object.getOwnPropertyDescriptor(value, key)
    writing.keys[depth] = key
    if (property?.writable === undefined)
      throw unsupportedAt(writing, depth + 1, "is a getter or a setter: only data can be replicated")
    writeString(writer, key)
    writeValue(writer, property.value, writing, depth + 1)
  }
}

function writeMap(
  writer: ByteWriter,
  value: Map<unknown, unknown>,
  writing: EncoderState,
  depth: number,
): void {
  refuseProperties(value, writing, depth)
  const { size } = value
  writer.byte(ValueTag.Map)
  writer.varint(size)
  writing.kinds[depth] = ValueTag.Map
  let count = 0
  for (const [key, item] of value) {
    if (++count > size) break
    writing.keys[depth] = key
    writeValue(writer, key, writing, depth + 1)
    writeValue(writer, item, writing, depth + 1)
  }
  if (count !== size) throw unsupportedAt(writing, depth, CHANGES)
}

function writeSet(writer: ByteWriter, value: Set<unknown>, writing: EncoderState, depth: number): void {
  refuseProperties(value, writing, depth)
  const { size } = value
  writer.byte(ValueTag.Set)
  writer.varint(size)
  writing.kinds[depth] = ValueTag.Set
  let count = 0
  for (const item of value) {
    if (++count > size) break
    writeValue(writer, item, writing, depth + 1)
  }
  if (count !== size) throw unsupportedAt(writing, depth, CHANGES)
}

const CHANGES = "changes while it is read: a getter in it does that"

function writeDate(writer: ByteWriter, value: Date, writing: EncoderState, depth: number): void {
  refuseProperties(value, writing, depth)
  writer.byte(ValueTag.Date)
  writer.float64(value.getTime())
}

function writeBytes(writer: ByteWriter, value: Uint8Array): void {
  writer.byte(ValueTag.Bytes)
  writer.bytes(value)
}

/**
 * Throws if a Map, Set or Date has own properties. Encoding would lose those properties, and they could
 * shadow the methods that the encoder calls to read the object.
 */
function refuseProperties(value: object, writing: EncoderState, depth: number): void {
  if (Object.getOwnPropertyNames(value).length > 0 || Object.getOwnPropertySymbols(value).length > 0)
    throw unsupportedAt(writing, depth, "has properties of its own beside what it holds: they would be lost")
}

/**
 * Describes the object's class for an error message. Defensive, since `constructor` and `name` can be
 * anything.
 */
function nameOfClass(value: object): string {
  const made: unknown = Object.getOwnPropertyDescriptor(Object.getPrototypeOf(value), "constructor")?.value
  return typeof made === "function" && typeof made.name === "string" && made.name !== ""
    ? `an instance of ${made.name}`
    : "an object with a prototype of its own"
}

function unsupportedAt(writing: EncoderState, depth: number, reason: string): Unsupported {
  const path = writing.keys.slice(0, depth).map((key, level) => pathSegment(writing.kinds[level], key))
  return new Unsupported(path.join(""), reason)
}

function pathSegment(kind: number | undefined, key: unknown): string {
  switch (kind) {
    case ValueTag.Array:
      return `[${String(key)}]`
    case ValueTag.Object:
      return `.${String(key)}`
    case ValueTag.Map:
      return `.get(${formatKey(key)})`
    default:
      return "{…}"
  }
}

/** Formats a Map key for an error path. Objects are elided, because converting them to a string may throw. */
function formatKey(key: unknown): string {
  if (typeof key === "string") return JSON.stringify(key)
  return (typeof key === "object" && key !== null) || typeof key === "function" ? "…" : String(key)
}
