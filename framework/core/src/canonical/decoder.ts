import { type ByteReader, Malformed } from "../bytes.ts"
import {
  VARINT_BIGINT_MAX,
  type CanonicalValue,
  NESTING_DEPTH_MAX,
  type EncodingPurpose,
  ValueTag,
} from "./format.ts"

// Replicas vote on the `Malformed` messages of `readValue`. Change these texts only with `SEMANTICS_VERSION`.

/** Reads the next value. Throws {@link Malformed} unless its encoding is canonical. */
export function readValue(reader: ByteReader, purpose: EncodingPurpose, depth: number): CanonicalValue {
  const tag = reader.byte()
  switch (tag) {
    case ValueTag.Null:
      return null
    case ValueTag.Undefined:
      return undefined
    case ValueTag.False:
      return false
    case ValueTag.True:
      return true
    case ValueTag.Natural:
      return reader.varint()
    case ValueTag.Negative:
      return -1 - within(reader.varint(), Number.MAX_SAFE_INTEGER - 1)
    case ValueTag.Float:
      return readFloat(reader)
    case ValueTag.BigNatural:
      return BigInt(reader.varint())
    case ValueTag.BigNegative:
      return BigInt(-1 - within(reader.varint(), Number.MAX_SAFE_INTEGER - 1))
    case ValueTag.BigPositiveBytes:
      return readBigBytes(reader)
    case ValueTag.BigNegativeBytes:
      return -readBigBytes(reader)
    case ValueTag.String:
      return reader.string()
    case ValueTag.IllFormedString:
      return readIllFormed(reader)
    case ValueTag.Bytes:
      return new Uint8Array(reader.bytes())
    case ValueTag.Date:
      return readDate(reader)
    default:
      return readContainer(reader, tag, purpose, depth)
  }
}

/** Reads the fields of an encoded state. */
export function readFields(reader: ByteReader): { readonly [key: string]: CanonicalValue } {
  return reader.byte() === ValueTag.Object
    ? readObject(reader, "state", 0)
    : raise("the encoded state is not an object")
}

function readContainer(
  reader: ByteReader,
  tag: number,
  purpose: EncodingPurpose,
  depth: number,
): CanonicalValue {
  if (depth >= NESTING_DEPTH_MAX) throw new Malformed(`values nest deeper than ${NESTING_DEPTH_MAX} levels`)
  switch (tag) {
    case ValueTag.Array: {
      const count = reader.count()
      if (count === 0) return []
      // Start with a literal: V8 grows an empty array to 17 slots on the first push, and most arrays have one
      // item.
      const items = [readValue(reader, purpose, depth + 1)]
      for (let i = 1; i < count; i++) items.push(readValue(reader, purpose, depth + 1))
      return items
    }
    case ValueTag.Object:
      return readObject(reader, purpose, depth)
    case ValueTag.Map: {
      const count = reader.count()
      const map = new Map<CanonicalValue, CanonicalValue>()
      for (let i = 0; i < count; i++)
        map.set(readKey(reader, purpose, depth), readValue(reader, purpose, depth + 1))
      if (map.size !== count) throw new Malformed("a map has a key twice")
      return map
    }
    case ValueTag.Set: {
      const count = reader.count()
      const set = new Set<CanonicalValue>()
      for (let i = 0; i < count; i++) set.add(readKey(reader, purpose, depth))
      if (set.size !== count) throw new Malformed("a set has an item twice")
      return set
    }
    default:
      throw new Malformed(`no value begins with the byte ${tag}`)
  }
}

/** Reads a Map key or Set item. Rejects −0, which Map and Set normalise to 0. */
function readKey(reader: ByteReader, purpose: EncodingPurpose, depth: number): CanonicalValue {
  const key = readValue(reader, purpose, depth + 1)
  return Object.is(key, -0) ? raise("−0 is not a key") : key
}
function readObject(
  reader: ByteReader,
  purpose: EncodingPurpose,
  depth: number,
): { [key: string]: CanonicalValue } {
  const count = reader.count()
  const object: { [key: string]: CanonicalValue } = {}
  let previous: string | undefined
  for (let i = 0; i < count; i++) {
    const key = readName(reader)
    if (previous !== undefined && !(purpose === "value" ? previous < key : mayFollow(previous, key, object)))
      throw new Malformed("the keys of an object are not in order, or one is there twice")
    previous = key
    const value = readValue(reader, purpose, depth + 1)
    if (key === "__proto__")
      Object.defineProperty(object, key, { value, enumerable: true, configurable: true, writable: true })
    else object[key] = value
  }
  return object
}

function readName(reader: ByteReader): string {
  switch (reader.byte()) {
    case ValueTag.String:
      return reader.string()
    case ValueTag.IllFormedString:
      return readIllFormed(reader)
    default:
      return raise("a key of an object is a text")
  }
}

/**
 * Whether `key` can follow `previous` in an object's key order. JavaScript lists integer keys first,
 * ascending, regardless of insertion order.
 */
function mayFollow(previous: string, key: string, object: object): boolean {
  if (Object.hasOwn(object, key)) return false
  return !isIndex(key) || (isIndex(previous) && Number(previous) < Number(key))
}

function isIndex(key: string): boolean {
  return INDEX.test(key) && Number(key) <= INDEX_MAX
}

const INDEX = /^(0|[1-9][0-9]{0,9})$/
const INDEX_MAX = 2 ** 32 - 2

function readFloat(reader: ByteReader): number {
  const start = reader.position
  const value = reader.float64()
  if (Number.isSafeInteger(value) && !Object.is(value, -0))
    throw new Malformed("a whole number is written as one")
  if (Number.isNaN(value)) requireNan(reader, start)
  return value
}

/** NaN has 2^53 − 2 bit patterns. Rejects all but the canonical one. */
function requireNan(reader: ByteReader, start: number): void {
  if (reader.hexAt(start, 8) !== CANONICAL_NAN) throw new Malformed("NaN is not in its canonical form")
}

const CANONICAL_NAN = "7ff8000000000000"

function readDate(reader: ByteReader): Date {
  const start = reader.position
  const ms = reader.float64()
  if (Number.isNaN(ms)) requireNan(reader, start)
  const date = new Date(ms)
  if (!Object.is(date.getTime(), ms)) throw new Malformed("a date is out of range")
  return date
}

function readBigBytes(reader: ByteReader): bigint {
  const bytes = reader.bytes()
  if (bytes.length === 0 || bytes[0] === 0) throw new Malformed("a big number is not in its shortest form")
  const value = BigInt(`0x${bytes.toString("hex")}`)
  if (value <= VARINT_BIGINT_MAX) throw new Malformed("a big number is not in its shortest form")
  return value
}

function readIllFormed(reader: ByteReader): string {
  const bytes = reader.bytes()
  const text = bytes.toString("utf16le")
  if (bytes.length % 2 !== 0 || text.isWellFormed())
    throw new Malformed("a well-formed text is written as one")
  return text
}

function within(value: number, max: number): number {
  return value <= max ? value : raise("a number is below −(2^53 − 1)")
}

function raise(reason: string): never {
  throw new Malformed(reason)
}
