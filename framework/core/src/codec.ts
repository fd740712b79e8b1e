import { ByteReader, ByteWriter, Malformed } from "./bytes.ts"
import { ClientId, type Digest, ReplicaId, SessionId } from "./ids.ts"
import { readRoster, type Roster, writeRoster } from "./roster.ts"
import { readDigest } from "./vote.ts"

/** Binary encoding and decoding for one type. `read` throws {@link Malformed}. */
export interface Codec<Value> {
  write(writer: ByteWriter, value: Value): void
  read(reader: ByteReader): Value
}

export type CodecValue<Of> = Of extends Codec<infer Value> ? Value : never

export const varint: Codec<number> = { write: (to, value) => to.varint(value), read: (from) => from.varint() }
export const uint64: Codec<bigint> = { write: (to, value) => to.uint64(value), read: (from) => from.uint64() }
export const float64: Codec<number> = {
  write: (to, value) => to.float64(value),
  read: (from) => from.float64(),
}
export const flag: Codec<boolean> = {
  write: (to, value) => to.byte(value ? 1 : 0),
  read: (from) => from.flag(),
}
/**
 * Codec for a boolean in one byte. Unlike the strict boolean codec, it decodes a byte above 1 as false
 * instead of rejecting it.
 */
export const lenientBooleanCodec: Codec<boolean> = { ...flag, read: (from) => from.byte() === 1 }
export const text: Codec<string> = { write: (to, value) => to.string(value), read: (from) => from.string() }

/** Codec for a byte array. Decoding returns a view of the message, not a copy. */
export const buffer: Codec<Buffer> = { write: (to, value) => to.bytes(value), read: (from) => from.bytes() }
/**
 * Codec for a length-prefixed byte array, typed as `Uint8Array`. Decoding returns a view of the message, not
 * a copy.
 */
export const bytes: Codec<Uint8Array> = buffer
/** Codec for a length-prefixed byte array. Decoding returns a copy, for values that outlive their message. */
export const copiedBytes: Codec<Uint8Array> = { ...bytes, read: (from) => Buffer.from(from.bytes()) }
/**
 * Codec for a byte array without a length prefix. It reads to the end of the message, so it must be the last
 * field.
 */
export const remainingBytes: Codec<Uint8Array> = {
  write: (to, value) => to.raw(value),
  read: (from) => from.raw(from.remaining),
}

export const replica: Codec<ReplicaId> = { ...text, read: (from) => from.name(ReplicaId) }
export const client: Codec<ClientId> = { ...text, read: (from) => from.name(ClientId) }
export const session: Codec<SessionId> = { ...varint, read: (from) => SessionId(from.varint()) }
export const hexDigest: Codec<Digest> = { write: (to, value) => to.ascii(value), read: readDigest }

/** An optional number in one varint: 0 for undefined, otherwise the number + 1. */
export const optionalVarint: Codec<number | undefined> = mapCodec(varint, {
  toWire: (value) => (value === undefined ? 0 : value + 1),
  fromWire: (next) => (next === 0 ? undefined : next - 1),
})

/**
 * Codec for an optional replica id. The id is encoded as a string, and undefined is encoded as the empty
 * string.
 */
export const optionalReplica: Codec<ReplicaId | undefined> = {
  write: (to, value) => to.string(value ?? ""),
  read: (from) => from.name(OptionalReplicaId),
}
const OptionalReplicaId = (name: string): ReplicaId | undefined => (name === "" ? undefined : ReplicaId(name))

/**
 * Codec for a roster that omits the roster's `previous` field, which lists the voters before the last
 * membership change.
 */
export const rosterWithoutPreviousCodec: Codec<Roster> = { write: writeRoster, read: readRoster }

export const roster: Codec<Roster> = {
  write(to, value) {
    writeRoster(to, value)
    optional(list(replica)).write(to, value.previous)
  },
  read(from) {
    const [stated, previous] = [readRoster(from), optional(list(replica)).read(from)]
    return { ...stated, ...(previous && { previous }) }
  },
}

/** Codec for a value that is encoded as another type. `fromWire` may throw {@link Malformed}. */
export function mapCodec<Wire, Value>(
  codec: Codec<Wire>,
  { toWire, fromWire }: { toWire: (value: Value) => NoInfer<Wire>; fromWire: (wire: Wire) => Value },
): Codec<Value> {
  return { write: (to, value) => codec.write(to, toWire(value)), read: (from) => fromWire(codec.read(from)) }
}

/**
 * Wraps `codec` so that each decoded value is checked with `isValid`. If the check fails, decoding throws
 * {@link Malformed} with the message `problem`.
 */
export function withValidation<Value>(
  codec: Codec<Value>,
  isValid: (value: Value) => boolean,
  problem: string,
): Codec<Value> {
  return {
    ...codec,
    read(from) {
      const value = codec.read(from)
      if (!isValid(value)) throw new Malformed(problem)
      return value
    },
  }
}

export function optional<Value>(codec: Codec<Value>, isPresent = flag): Codec<Value | undefined> {
  return {
    write(to, value) {
      isPresent.write(to, value !== undefined)
      if (value !== undefined) codec.write(to, value)
    },
    read: (from) => (isPresent.read(from) ? codec.read(from) : undefined),
  }
}

/** Codec for a length-prefixed array. Decoding rejects more than `lengthMax` elements. */
export function list<Value>(
  codec: Codec<Value>,
  lengthMax = Number.POSITIVE_INFINITY,
): Codec<ReadonlyArray<Value>> {
  return {
    write(to, values) {
      to.varint(values.length)
      for (const value of values) codec.write(to, value)
    },
    read(from) {
      const length = from.count()
      if (length > lengthMax)
        throw new Malformed(`a list has ${length} elements, but the limit is ${lengthMax}`)
      const values: Array<Value> = []
      for (let left = length; left > 0; left--) values.push(codec.read(from))
      return values
    },
  }
}

/** Codec for one of a list of names. Add new names last. */
export function enumCodec<const Name extends string>(names: ReadonlyArray<Name>): Codec<Name> {
  return {
    write: (to, name) => to.byte(names.indexOf(name)),
    read(from) {
      const name = names[from.byte()]
      if (name === undefined) throw new Malformed(`expected one of: ${names.join(", ")}`)
      return name
    },
  }
}

export function pair<A, B>(first: Codec<A>, second: Codec<B>): Codec<readonly [A, B]> {
  return {
    write(to, value) {
      first.write(to, value[0])
      second.write(to, value[1])
    },
    read: (from) => [first.read(from), second.read(from)],
  }
}

type Fields = Readonly<Record<string, Codec<unknown>>>
type Struct<Of extends Fields> = { readonly [Name in keyof Of]: CodecValue<Of[Name]> }

/** Codec for an object. Fields are encoded in the order in which they are declared. */
export function struct<Of extends Fields>(fields: Of): Codec<Struct<Of>> {
  const all = Object.entries(fields)
  return {
    write(to, value) {
      for (const [name, codec] of all) codec.write(to, value[name])
    },
    read(from) {
      const value: Record<string, unknown> = {}
      for (const [name, codec] of all) value[name] = codec.read(from)
      return value as Struct<Of> // each field was read by its codec
    },
  }
}

/** Codec for a format byte followed by an object. `name` identifies the format in error messages. */
export function versionedStruct<Of extends Fields>(
  format: number,
  name: string,
  fields: Of,
): Codec<Struct<Of>> {
  const body = struct(fields)
  return {
    write(to, value) {
      to.byte(format)
      body.write(to, value)
    },
    read(from) {
      if (from.byte() !== format) throw new Malformed(`unsupported ${name} format version`)
      return body.read(from)
    },
  }
}

type Union<Of extends Record<string, Fields>> = {
  [Tag in keyof Of & string]: { readonly _tag: Tag } & Struct<Of[Tag]>
}[keyof Of & string]

/**
 * Codec for a tagged union: a format byte, the case's index, then its fields. Add new cases last, to keep the
 * indexes stable.
 */
export function union<Of extends Record<string, Fields>>(format: number, cases: Of): Codec<Union<Of>> {
  const [tags, codecs] = [Object.keys(cases), Object.values(cases).map(struct)]
  return {
    write(to, value) {
      const index = tags.indexOf(value._tag)
      to.byte(format)
      to.byte(index)
      codecs[index]?.write(to, value)
    },
    read(from) {
      const index = from.byte() === format ? from.byte() : -1
      const codec = codecs[index]
      if (codec === undefined) throw new Malformed("unknown message format or type")
      return Object.assign(codec.read(from), { _tag: tags[index] }) as Union<Of> // the fields match this tag
    },
  }
}

/**
 * Encodes a value into a new buffer. Not reentrant: all calls share one scratch buffer, so a codec's `write`
 * method must never call this function.
 */
export function encode<Value>(codec: Codec<Value>, value: NoInfer<Value>): Buffer {
  scratch.reset()
  codec.write(scratch, value)
  return scratch.take()
}

/**
 * Decodes one value from `encoded`. Throws {@link Malformed} if the bytes are invalid, or if any bytes remain
 * after the value.
 */
export function decode<Value>(codec: Codec<Value>, encoded: Uint8Array): Value {
  const reader = new ByteReader(encoded)
  const value = codec.read(reader)
  reader.end()
  return value
}

const scratch = new ByteWriter(64 * 1024)
