import { type ByteReader, Malformed } from "../bytes.ts"
import { readTableContents } from "../table/contents.ts"
import { readDate, readEntries, readName, readProperties, readValue } from "./decoder.ts"
import {
  Attribute,
  type CanonicalValue,
  defaultAttributesOf,
  GeneralFlag,
  hasOrdinaryNames,
  NESTING_DEPTH_MAX,
  ValueTag,
} from "./format.ts"
import { propertyNamesOfDate } from "./prototypes.ts"
import { tableOf } from "./table.ts"
import type { ValueForm } from "./value-class.ts"

export type Fields = { readonly [field: string]: CanonicalValue }

/** Reads the graph that a `StateWalk` has written. Throws only {@link Malformed}, for any bytes. */
export class StateDecoder {
  readonly #reader: ByteReader
  readonly #form: ValueForm
  /** The objects that a `Ref` can name, in the order in which they begin. */
  readonly #objects: Array<object> = []
  #deferred: Array<() => void> | undefined

  constructor(reader: ByteReader, form: ValueForm) {
    this.#reader = reader
    this.#form = form
  }

  fields(): Fields {
    if (this.#reader.byte() !== ValueTag.Object) throw new Malformed("the encoded state is not an object")
    return readProperties(this.#reader, this.#form, 0, {}, "any", () => {
      const value = this.#read(this.#reader, this.#form, 1)
      if (this.#deferred !== undefined) for (const read of this.#deferred) read()
      this.#deferred = undefined
      return value
    })
  }

  readonly #read = (reader: ByteReader, form: ValueForm, depth: number): unknown => {
    const tag = reader.buffer[reader.position] ?? 0
    if (tag < ValueTag.Bytes || tag === ValueTag.Value) return readValue(reader, form, 0)
    if (tag === ValueTag.Bytes || tag === ValueTag.Buffer)
      return this.#add(Object(readValue(reader, form, 0)))
    reader.byte()
    if (tag === ValueTag.Ref)
      return this.#objects[reader.varint()] ?? raise("a reference precedes its object")
    if (tag === ValueTag.FrozenValue) return this.#frozenValue()
    if (tag === ValueTag.Table && depth === 1)
      return tableOf({ contents: readTableContents(reader), values: form.values, binding: undefined })
    if (tag === ValueTag.General) return this.#general(reader.byte(), reader.byte(), depth)
    if (depth >= NESTING_DEPTH_MAX) raise(`values nest deeper than ${NESTING_DEPTH_MAX} levels`)
    if (tag === ValueTag.Date) return this.#add(readDate(reader))
    if (tag === ValueTag.Object) return readProperties(reader, form, depth, this.#add({}), "any", this.#read)
    if (tag !== ValueTag.Array) return this.#contents(this.#add(emptyOf(tag)), depth)
    const count = reader.count()
    // V8 grows an empty array to 17 slots on the first push, and most arrays have one item.
    const items = this.#add<Array<unknown>>(count === 0 ? [] : [0])
    for (let i = 0; i < count; i++) items[i] = this.#read(reader, form, depth + 1)
    return items
  }

  #general(kind: number, flags: number, depth: number): object {
    const reader = this.#reader
    const isDeferred = (flags & GeneralFlag.Deferred) !== 0
    const hasNoPrototype = (flags & GeneralFlag.NoPrototype) !== 0
    if (
      flags > GeneralFlag.All ||
      isDeferred !== depth >= NESTING_DEPTH_MAX ||
      (hasNoPrototype && kind !== ValueTag.Object)
    )
      raise("the flags of an object are invalid")
    const object = this.#add<object>(hasNoPrototype ? Object.create(null) : emptyOf(kind))
    const read = (level: number): void => {
      if (kind === ValueTag.Date) Date.prototype.setTime.call(object, readDate(reader).getTime())
      this.#contents(object, level)
      let isOrdinary = flags === 0
      const names = Array.from({ length: reader.count() }, () => {
        const [name, attributes] = [readName(reader), reader.byte()]
        define(object, name, attributes, this.#read(reader, this.#form, level + 1))
        isOrdinary &&= attributes === defaultAttributesOf(kind, name)
        return name
      })
      const own = kind === ValueTag.Date ? propertyNamesOfDate(object) : Object.getOwnPropertyNames(object)
      if (own.length !== names.length || own.some((name, i) => name !== names[i]))
        raise("the keys of an object are not in order, or one is there twice")
      if (isOrdinary && hasOrdinaryNames(kind, object, names)) raise("an ordinary object is written as one")
      if ((flags & GeneralFlag.Closed) !== 0) Object.preventExtensions(object)
    }
    if (isDeferred) (this.#deferred ??= []).push(() => read(1))
    else read(depth)
    return object
  }

  #contents(object: object, depth: number): object {
    const hasEntries = object instanceof Map || object instanceof Set
    return hasEntries ? readEntries(this.#reader, this.#form, depth, object, this.#read) : object
  }

  #frozenValue(): unknown {
    const reader = this.#reader
    if (reader.buffer[reader.position] !== ValueTag.Value)
      raise("only a value of a class is marked as frozen")
    const value = readValue(reader, this.#form, 0)
    return ArrayBuffer.isView(value) ? value : Object.freeze(value)
  }

  #add<Added extends object>(object: Added): Added {
    this.#objects.push(object)
    return object
  }
}

/** Returns a new object of the kind that the tag names. */
export function emptyOf(tag: number): object {
  switch (tag) {
    case ValueTag.Object:
      return {}
    case ValueTag.Array:
      return []
    case ValueTag.Map:
      return new Map()
    case ValueTag.Set:
      return new Set()
    case ValueTag.Date:
      return new Date(0)
    default:
      return raise(`no value begins with the byte ${tag}`)
  }
}

function define(object: object, name: string, attributes: number, value: unknown): void {
  const isValid =
    !Array.isArray(object) ||
    name !== "length" ||
    (typeof value === "number" && Object.is(value >>> 0, value))
  const property = {
    value,
    writable: (attributes & Attribute.Writable) !== 0,
    enumerable: (attributes & Attribute.Enumerable) !== 0,
    configurable: (attributes & Attribute.Configurable) !== 0,
  }
  if (!isValid || attributes > Attribute.All || !Reflect.defineProperty(object, name, property))
    raise("a property of an object is invalid")
}

function raise(reason: string): never {
  throw new Malformed(reason)
}
