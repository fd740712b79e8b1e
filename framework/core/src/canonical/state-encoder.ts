import { ByteReader, ByteWriter } from "../bytes.ts"
import { EMPTY_TABLE, writeTableContents } from "../table/contents.ts"
import { readValue } from "./decoder.ts"
import { ordinaryItemsOf } from "./dense-array.ts"
import { type EncoderState, writeString, writeValue } from "./encoder.ts"
import {
  Attribute,
  attributesOf,
  defaultAttributesOf,
  GeneralFlag,
  hasOrdinaryNames,
  NESTING_DEPTH_MAX,
  RESERVED_FIELD,
  ValueTag,
} from "./format.ts"
import { hiddenContentsOf } from "./hidden-contents.ts"
import {
  DATE_PROTOTYPE,
  holdsMoreThanFields,
  isDatePrototype,
  localPrototypeFor,
  propertyNamesOfDate,
} from "./prototypes.ts"
import { tableOf } from "./table.ts"
import { type TableSlot, tableSlotOf } from "./table-slot.ts"
import {
  formatPath,
  instanceReasonOf,
  MISPLACED_TABLE,
  MORE_THAN_FIELDS,
  UNREADABLE,
  Unsupported,
} from "./unsupported.ts"
import type { ValueClasses } from "./value-class.ts"

// Replicas vote on the bytes and the texts of this file. Change them only with `SEMANTICS_VERSION`.

const { isDate, isMap, isNativeError, isProxy, isSet, isUint8Array } =
  process.getBuiltinModule("node:util").types

export interface StateOptions {
  /**
   * The differences that decoding may make. Any other is `Unsupported`. Default: `"copies"`.
   *
   * - `"nothing"`. The encoder then runs no trap of a proxy, so a single replica may try it.
   * - `"copies"` in place of proxies, overlapping bytes and the objects of other realms.
   * - `"losses"` as well: the encoder salvages what is not data, and never fails.
   */
  readonly accepts?: "nothing" | "copies" | "losses"
  /** Lockstep's own data, to be stored as `RESERVED_FIELD`. */
  readonly reserved?: Uint8Array | undefined
  /** The objects of other states, which this one must not share. Receives this state's objects. */
  readonly visited?: Set<object> | undefined
  /** Tells a walk that only checks which objects it may skip, because they are known to be data. */
  readonly isChecked?: ((value: object) => boolean) | undefined
  /** Overrides the class's rule for tables. `"emptied"` writes them without their entries. */
  readonly tables?: ValueClasses["tables"] | "emptied"
}

/** The difference between a state and its encoding. */
export interface StateReport {
  /** If false, the decoded state must take the place of the original. */
  readonly isExact: boolean
  /** The first value that was not data. */
  readonly loss: Unsupported | undefined
  /** Whether two paths lead to one object. */
  readonly hasSharing: boolean
}

/** Thrown by a walk that has used up its budget. */
export const OVER_BUDGET: unique symbol = Symbol("over budget")

/** The size that a walk assumes for each value, besides the contents of a string or a byte array. */
export const VALUE_BYTES = 8

/** A proxy can invent values without end. */
const PROXIES_MAX = 100_000
/** A path quotes keys, which may be megabytes long. */
const PATH_LENGTH_MAX = 300

/** The own data properties of an object. */
interface Properties {
  readonly names: ReadonlyArray<string>
  readonly values: ReadonlyArray<unknown>
  /** The attributes by index, where they are not the default. Undefined if all are. */
  readonly attributes: ReadonlyArray<number | undefined> | undefined
}

/** One pass over the fields of an actor, which form a graph. It writes them, or only checks them if it has no writer. */
export class StateWalk implements StateReport {
  isExact = true
  loss: Unsupported | undefined = undefined
  hasSharing = false
  /** The number of values that the walk may still visit. */
  budget = Number.POSITIVE_INFINITY
  /** The rough size of the values that the walk has visited. */
  visitedBytes = 0
  readonly #writer: ByteWriter | undefined
  readonly #actor: object
  readonly #values: ValueClasses
  readonly #options: StateOptions
  readonly #path: EncoderState
  /** The number by which a `Ref` names each object. */
  #ids: Map<object, number> | undefined
  /** The contents that lie too deep for recursion. They follow their field. */
  #deferred: Array<() => void> | undefined
  #views: Array<Uint8Array> | undefined
  #tables: Set<object> | undefined
  #proxies = 0

  constructor(writer: ByteWriter | undefined, actor: object, values: ValueClasses, options: StateOptions) {
    this.#writer = writer
    this.#actor = actor
    this.#values = values
    this.#options = options
    this.#path = { form: values.wire, state: undefined, kinds: [], keys: [] }
  }

  /** Checks the actor itself, and returns its fields. Call {@link field} for each, and then {@link end}. */
  begin(): Properties {
    const actor = this.#actor
    if (holdsMoreThanFields(actor)) this.#lose(0, MORE_THAN_FIELDS)
    if (!Object.isExtensible(actor))
      this.#lose(0, "is frozen or sealed: freeze the values in its fields instead")
    let names = Object.getOwnPropertyNames(actor)
    if (names.includes(RESERVED_FIELD)) {
      this.#lose(
        0,
        `has the field ${RESERVED_FIELD}, whose name Lockstep reserves: keep callers' keys in a Map`,
      )
      names = names.filter((name) => name !== RESERVED_FIELD)
    }
    const fields = this.#propertiesOf(actor, names, ValueTag.Object, 0)
    fields.attributes?.forEach((attributes, i) => {
      this.#path.keys[0] = fields.names[i]
      if (attributes === (Attribute.Writable | Attribute.Enumerable)) this.#copy()
      else this.#lose(1, "is read-only or not enumerable: make it an ordinary field")
    })
    const { reserved } = this.#options
    this.#writer?.byte(ValueTag.Object)
    this.#writer?.varint(fields.names.length + (reserved === undefined ? 0 : 1))
    if (reserved !== undefined) this.field(RESERVED_FIELD, reserved)
    return fields
  }

  field(name: string, value: unknown): void {
    if (this.#writer !== undefined) writeString(this.#writer, name)
    this.#item(ValueTag.Object, name, value, 0)
    if (this.#deferred === undefined) return
    this.#path.keys[0] = `${name}…`
    for (const write of this.#deferred) write()
    this.#deferred = undefined
  }

  end(): this {
    if (this.#views !== undefined && overlap(this.#views)) this.#copy()
    return this
  }

  #item(container: number, key: unknown, value: unknown, depth: number): void {
    if (--this.budget < 0) throw OVER_BUDGET
    this.visitedBytes += typeof value === "string" ? VALUE_BYTES + value.length : VALUE_BYTES
    if (isScalar(value)) return this.#writer && writeValue(this.#writer, value, this.#path, 0)
    this.#path.kinds[depth] = container
    this.#path.keys[depth] = key
    if (typeof value === "object" && value !== null) this.#object(value, depth + 1)
    else this.#blank(depth + 1, `is a ${typeof value}: store only data`)
  }

  #object(original: object, depth: number): void {
    if (this.#options.isChecked?.(original) === true) return
    const ids = (this.#ids ??= new Map<object, number>())
    const id = ids.get(original)
    if (id !== undefined) {
      this.hasSharing = true
      this.#writer?.byte(ValueTag.Ref)
      return this.#writer?.varint(id)
    }
    if (original === this.#actor) return this.#blank(depth, "is the actor itself: store a copy of its fields")
    const value = isProxy(original) ? this.#withoutProxy(original) : original
    if (value === undefined) return this.#blank(depth, UNREADABLE)
    const prototype: object | null = Object.getPrototypeOf(value)
    const kind = kindOf(value, prototype)
    if (!isBuiltIn(kind, prototype)) {
      const table = tableSlotOf(value)
      if (table !== undefined) return this.#table(table, depth)
      if (isProxy(prototype)) this.#lose(depth, instanceReasonOf(null))
      else if (!this.#values.has(prototype)) this.#instance(kind, prototype, depth)
      else if (this.#declaredValue(value, depth)) return
    }
    ids.set(original, ids.size)
    const { visited } = this.#options
    if (visited?.has(original) === true) this.#lose(depth, "belongs to another actor too: store a copy")
    visited?.add(original)
    if (kind === ValueTag.Bytes || kind === ValueTag.Buffer) return this.#bytes(kind, value)
    const whole = kind === ValueTag.Object && !isBuiltIn(kind, prototype) ? this.#revealed(value) : value
    this.#container(kind, whole, prototype === null && kind === ValueTag.Object, depth)
  }

  /** The salvage of a table is a Map of the entries that need no page. Its pages belong to the field that holds it. */
  #table(slot: TableSlot, depth: number): void {
    const { tables = this.#values.tables, visited = (this.#tables ??= new Set()) } = this.#options
    const isPlaced = depth === 1 && tables !== "refused"
    if (isPlaced && visited.size < visited.add(slot).size) {
      if (this.#writer === undefined) return
      this.#writer.byte(ValueTag.Table)
      return writeTableContents(this.#writer, tables === "emptied" ? EMPTY_TABLE : slot.contents)
    }
    this.#lose(
      depth,
      isPlaced ? "is a Table that another field holds too: create one for each" : MISPLACED_TABLE,
    )
    const buffered = {
      contents: { ...slot.contents, tree: undefined },
      values: this.#values,
      binding: undefined,
    }
    this.#object(this.#attempt(() => new Map(tableOf(buffered))) ?? {}, depth)
  }

  /** Adds an instance's hidden contents to a copy. A clone has no class, so getters cannot invent values without end. */
  #revealed(instance: object): object {
    const contents = (this.#attempt(() => hiddenContentsOf(instance)) ?? [])
      .map(([name, read]) => [name, this.#attempt(() => structuredClone(read()))] as const)
      .filter(([, value]) => value !== undefined)
    if (contents.length === 0 && !isNativeError(instance)) return instance
    // The copy's properties are ordinary, so that a query can return it. An error's stack differs between machines.
    const own = Object.entries(Object.getOwnPropertyDescriptors(instance))
      .filter(
        ([name, one]) => "value" in one && (name !== "stack" || (one.enumerable && !isNativeError(instance))),
      )
      .map(([name, { value }]) => [name, value])
    return Object.fromEntries([...contents, ...own])
  }

  #container(kind: number, value: object, hasNoPrototype: boolean, depth: number): void {
    const length = Array.isArray(value) ? value.length : 0
    if (length > this.budget) throw OVER_BUDGET
    const items = Array.isArray(value) && depth < NESTING_DEPTH_MAX ? ordinaryItemsOf(value) : undefined
    if (items !== undefined) return this.#ordinary(kind, undefined, items, depth)
    const own = kind === ValueTag.Date ? propertyNamesOfDate(value) : Object.getOwnPropertyNames(value)
    const properties = this.#propertiesOf(value, own, kind, depth)
    const { names, values, attributes } = properties
    const flags =
      (Object.isExtensible(value) ? 0 : GeneralFlag.Closed) |
      (depth < NESTING_DEPTH_MAX ? 0 : GeneralFlag.Deferred) |
      (hasNoPrototype ? GeneralFlag.NoPrototype : 0)
    if (flags !== 0 || attributes !== undefined || !hasOrdinaryNames(kind, value, names))
      return this.#general(kind, flags, value, properties, depth)
    if (kind === ValueTag.Object) return this.#ordinary(kind, names, values, depth)
    if (kind === ValueTag.Array) return this.#ordinary(kind, undefined, values.slice(0, length), depth)
    this.#writer?.byte(kind)
    this.#contents(kind, value, depth)
  }

  /** Visits a plain object, or an array if there are no names. */
  #ordinary(
    kind: number,
    names: Properties["names"] | undefined,
    values: Properties["values"],
    depth: number,
  ): void {
    const writer = this.#writer
    writer?.byte(kind)
    writer?.varint(values.length)
    for (let i = 0; i < values.length; i++) {
      const name = names?.[i]
      if (writer !== undefined && name !== undefined) writeString(writer, name)
      this.#item(kind, name ?? i, values[i], depth)
    }
  }

  #general(kind: number, flags: number, value: object, properties: Properties, depth: number): void {
    const writer = this.#writer
    const { names, values, attributes } = properties
    for (const byte of [ValueTag.General, kind, flags]) writer?.byte(byte)
    const write = (level: number): void => {
      this.#contents(kind, value, level)
      writer?.varint(names.length)
      for (const [i, name] of names.entries()) {
        if (writer !== undefined) writeString(writer, name)
        writer?.byte(attributes?.[i] ?? defaultAttributesOf(kind, name))
        this.#item(kind === ValueTag.Array ? kind : ValueTag.Object, name, values[i], level)
      }
    }
    if (depth < NESTING_DEPTH_MAX) write(depth)
    else (this.#deferred ??= []).push(() => write(1))
  }

  /** Visits what a Date, a Map or a Set holds. An own property or a subclass may hide its methods. */
  #contents(kind: number, value: object, depth: number): void {
    if (kind === ValueTag.Date) return this.#writer?.float64(DATE_PROTOTYPE.getTime.call(value))
    if (kind !== ValueTag.Map && kind !== ValueTag.Set) return
    const { prototype } = kind === ValueTag.Map ? Map : Set
    if (Reflect.get(prototype, "size", value) > this.budget) throw OVER_BUDGET
    // User code in an item could change the collection after its size is written.
    const keys: Array<unknown> = [...prototype.keys.call(value)]
    const items: Array<unknown> | undefined =
      kind === ValueTag.Map ? [...prototype.values.call(value)] : undefined
    if (this.#values.byName.size > 0) this.#keepApart(keys, depth)
    this.#writer?.varint(keys.length)
    for (let i = 0; i < keys.length; i++) {
      this.#item(ValueTag.Set, undefined, keys[i], depth)
      if (items !== undefined) this.#item(kind, keys[i], items[i], depth)
    }
  }

  /** A `decode` that returns constants would merge two equal keys. The salvage of the second is its name and its data. */
  #keepApart(keys: Array<unknown>, depth: number): void {
    const seen = new Set<string>()
    for (const [i, key] of keys.entries()) {
      if (
        typeof key !== "object" ||
        key === null ||
        isProxy(key) ||
        !this.#values.has(Object.getPrototypeOf(key))
      )
        continue
      const bytes = provenBytesOf(key, this.#values)
      if (bytes instanceof Unsupported || seen.size < seen.add(bytes).size) continue
      if (valueOf(bytes, this.#values) !== valueOf(bytes, this.#values)) continue
      this.#lose(depth, "has two equal values as keys, which `decode` would make one: use strings as keys")
      keys[i] = Object.assign({}, this.#values.toOpaque(key))
    }
  }

  /** Leaves only the data properties in `names`. Runs no getter. */
  #propertiesOf(value: object, names: Array<string>, kind: number, depth: number): Properties {
    if (names.length > this.budget + 1) throw OVER_BUDGET
    const symbols = Object.getOwnPropertySymbols(value)
    if (symbols.length > 0) this.#lose(depth, "has a symbol as a key: use a string")
    this.#path.kinds[depth] = kind === ValueTag.Array ? kind : ValueTag.Object
    const values: Array<unknown> = []
    let attributes: Array<number> | undefined
    for (const name of names) {
      if (name === "stack" && isNativeError(value)) continue // differs between machines
      const property = Object.getOwnPropertyDescriptor(value, name)
      if (property?.writable === undefined) {
        this.#path.keys[depth] = name
        this.#lose(depth + 1, "is a getter or a setter: store its value")
        continue
      }
      const own = attributesOf(property)
      if (own !== defaultAttributesOf(kind, name)) (attributes ??= [])[values.length] = own
      names[values.push(property.value) - 1] = name
    }
    if (values.length < names.length) names.length = values.length
    // Node keeps details of the process under the symbols of its own instances.
    if (symbols.length > 0 && (depth === 0 || isBuiltIn(kind, Object.getPrototypeOf(value))))
      for (const symbol of symbols) {
        let name = String(symbol)
        while (names.includes(name)) name += "_"
        names[values.push(Object.getOwnPropertyDescriptor(value, symbol)?.value) - 1] = name
      }
    return { names, values, attributes }
  }

  #bytes(kind: number, value: object): void {
    if (!Object.isExtensible(value)) this.#copy()
    const view = viewOf(value)
    this.visitedBytes += view.length
    if (view.length > 0) (this.#views ??= []).push(view)
    this.#writer?.byte(kind)
    this.#writer?.bytes(view)
  }

  /** An undeclared instance keeps its entries and its own data properties. */
  #instance(kind: number, prototype: object | null, depth: number): void {
    const reason = this.#attempt(() => {
      const local = localPrototypeFor(prototype)
      return local !== undefined && isBuiltIn(kind, local) ? "" : instanceReasonOf(prototype)
    })
    if (reason === "") this.#copy()
    else this.#lose(depth, reason ?? UNREADABLE)
  }

  /** A value has no identity: a constant such as zero is shared with its module, but only until the actor is reloaded. */
  #declaredValue(value: object, depth: number): boolean {
    const bytes = provenBytesOf(value, this.#values)
    if (bytes instanceof Unsupported) this.#lose(depth, bytes.reason, bytes.path)
    else {
      if (Object.isFrozen(value)) this.#writer?.byte(ValueTag.FrozenValue)
      this.#writer?.ascii(bytes)
    }
    return typeof bytes === "string"
  }

  #withoutProxy(proxy: object): object | undefined {
    this.#copy()
    return ++this.#proxies > PROXIES_MAX ? undefined : this.#attempt(() => shallowCopyOf(proxy))
  }

  /** A walk begins near the bottom of the stack, so an overflow is the code's own, and every replica has it. */
  #attempt<Result>(code: () => Result): Result | undefined {
    try {
      return this.#values.run(code)
    } catch {
      return undefined
    }
  }

  /** Writes an empty object, and not undefined, so that the keys of a Map stay distinct. */
  #blank(depth: number, reason: string): void {
    this.#lose(depth, reason)
    this.#object({}, depth)
  }

  #copy(): void {
    this.isExact = false
    if (this.#options.accepts === "nothing") throw new Unsupported("state", "can only be stored as a copy")
  }

  #lose(depth: number, reason: string, within = ""): void {
    this.isExact = false
    if (this.loss !== undefined) return
    const path = `state${formatPath(this.#path, depth)}${within}`
    this.loss = new Unsupported(
      path.length > PATH_LENGTH_MAX ? `${path.slice(0, PATH_LENGTH_MAX)}…` : path,
      reason,
    )
    if (this.#options.accepts !== "losses") throw this.loss
  }
}

/** Whether the value is a primitive, and data. */
export function isScalar(value: unknown): boolean {
  return typeof value === "object" ? value === null : typeof value !== "function" && typeof value !== "symbol"
}

/** Returns the tag for what an object holds, whatever its class. The object must not be a proxy. */
export function kindOf(value: object, prototype: object | null): number {
  if (Array.isArray(value)) return ValueTag.Array
  if (prototype === Object.prototype) return ValueTag.Object
  if (isDate(value)) return ValueTag.Date
  if (isMap(value)) return ValueTag.Map
  if (isSet(value)) return ValueTag.Set
  if (!isUint8Array(value)) return ValueTag.Object
  return prototype === Buffer.prototype ? ValueTag.Buffer : ValueTag.Bytes
}

/** Whether the decoder can give an object of this kind this prototype. */
export function isBuiltIn(kind: number, prototype: object | null): boolean {
  if (kind === ValueTag.Object) return prototype === Object.prototype || prototype === null
  return kind === ValueTag.Date ? isDatePrototype(prototype) : prototype === PROTOTYPES[kind]
}

const PROTOTYPES: Readonly<Record<number, object>> = {
  [ValueTag.Array]: Array.prototype,
  [ValueTag.Map]: Map.prototype,
  [ValueTag.Set]: Set.prototype,
  [ValueTag.Bytes]: Uint8Array.prototype,
  [ValueTag.Buffer]: Buffer.prototype,
}

/** Returns a byte array's bytes, even if a subclass or a property hides its getters, or its buffer is detached. */
export function viewOf(bytes: object): Uint8Array {
  const { prototype } = Uint8Array
  const length = Reflect.get(prototype, "length", bytes)
  if (length === 0) return new Uint8Array()
  return new Uint8Array(
    Reflect.get(prototype, "buffer", bytes),
    Reflect.get(prototype, "byteOffset", bytes),
    length,
  )
}

function overlap(views: ReadonlyArray<Uint8Array>): boolean {
  const ends = new Map<ArrayBufferLike, number>()
  for (const { buffer, byteOffset, length } of views.toSorted((a, b) => a.byteOffset - b.byteOffset)) {
    if (byteOffset < (ends.get(buffer) ?? 0)) return true
    ends.set(buffer, byteOffset + length)
  }
  return false
}

function shallowCopyOf(proxy: object): object {
  let copy: object = Array.isArray(proxy) ? [] : {}
  if (proxy instanceof Map) copy = new Map(proxy)
  else if (proxy instanceof Set) copy = new Set(proxy)
  else if (proxy instanceof Date) copy = new Date(proxy.getTime())
  Object.defineProperties(copy, Object.getOwnPropertyDescriptors(proxy))
  Object.setPrototypeOf(copy, Object.getPrototypeOf(proxy))
  return Object.isExtensible(proxy) ? copy : Object.preventExtensions(copy)
}

function valueOf(bytes: string, { wire }: ValueClasses): unknown {
  return readValue(new ByteReader(Buffer.from(bytes, "latin1")), wire, 0)
}

const scratch = new ByteWriter(256)

/**
 * Returns the bytes of a declared value as Latin-1 text, if they decode to a value with the same bytes. It encodes each
 * time, so the verdict on a value that has changed does not depend on when its actor was loaded.
 */
function provenBytesOf(value: object, values: ValueClasses): string | Unsupported {
  const writing: EncoderState = { form: values.wire, state: undefined, kinds: [], keys: [] }
  const bytesOf = (one: unknown): string => {
    scratch.reset()
    writeValue(scratch, one, writing, 0)
    return scratch.view().toString("latin1")
  }
  try {
    const bytes = bytesOf(value)
    if (values.proofs.get(value) === bytes) return bytes
    const decoded = valueOf(bytes, values)
    if (Object.getPrototypeOf(decoded) !== Object.getPrototypeOf(value) || bytesOf(decoded) !== bytes)
      return new Unsupported(
        "",
        `does not come back from the \`decode\` function of ${String(writing.keys[0])}: correct the value, or its valueClass()`,
      )
    values.proofs.set(value, bytes)
    return bytes
  } catch (cause) {
    return cause instanceof Unsupported
      ? cause
      : new Unsupported("", "cannot be encoded: correct its valueClass()")
  }
}
