import {
  ByteReader,
  ByteWriter,
  Malformed,
  readRoster,
  ReplicaId,
  type Roster,
  writeRoster,
} from "@lockstep/core"

/** Binary encoding and decoding for one type. `read` throws {@link Malformed}. */
export interface Codec<Value> {
  write(writer: ByteWriter, value: Value): void
  read(reader: ByteReader): Value
}

export type ValueOf<Of> = Of extends Codec<infer Value> ? Value : never

export const varint: Codec<number> = { write: (to, value) => to.varint(value), read: (from) => from.varint() }
export const flag: Codec<boolean> = {
  write: (to, value) => to.byte(value ? 1 : 0),
  read: (from) => from.flag(),
}
export const text: Codec<string> = { write: (to, value) => to.string(value), read: (from) => from.string() }
/** Codec for a byte array. Decoding returns a view of the message, not a copy. */
export const bytes: Codec<Uint8Array> = {
  write: (to, value) => to.bytes(value),
  read: (from) => from.bytes(),
}
export const replica: Codec<ReplicaId> = { ...text, read: (from) => from.name(ReplicaId) }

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

export function optional<Value>(codec: Codec<Value>): Codec<Value | undefined> {
  return {
    write(to, value) {
      flag.write(to, value !== undefined)
      if (value !== undefined) codec.write(to, value)
    },
    read: (from) => (from.flag() ? codec.read(from) : undefined),
  }
}

export function list<Value>(codec: Codec<Value>): Codec<ReadonlyArray<Value>> {
  return {
    write(to, values) {
      to.varint(values.length)
      for (const value of values) codec.write(to, value)
    },
    read(from) {
      const values: Array<Value> = []
      for (let left = from.count(); left > 0; left--) values.push(codec.read(from))
      return values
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
type Struct<Of extends Fields> = { readonly [Name in keyof Of]: ValueOf<Of[Name]> }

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

export function encode<Value>(codec: Codec<Value>, value: NoInfer<Value>): Buffer {
  scratch.reset()
  codec.write(scratch, value)
  return scratch.take()
}

/** Decodes a value, which must use all the bytes. Throws {@link Malformed}. */
export function decode<Value>(codec: Codec<Value>, encoded: Uint8Array): Value {
  const reader = new ByteReader(encoded)
  const value = codec.read(reader)
  reader.end()
  return value
}

const scratch = new ByteWriter(64 * 1024)
