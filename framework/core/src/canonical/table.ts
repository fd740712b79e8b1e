/// <reference lib="esnext.iterator" preserve="true" />
import { ByteReader, ByteWriter, TooLong } from "../bytes.ts"
import { isStackOverflow } from "../stack-overflow.ts"
import { holdsAtSite } from "../site-rules.ts"
import { contentsOf, EMPTY_TABLE, entriesIn, valueIn, withEntry } from "../table/contents.ts"
import { decodeKey, encodeKey, KEY_BYTES_MAX, keyBytesOf, keyRangeOf, type TableKey } from "../table/key.ts"
import { type PageEntry, weightOf } from "../table/page.ts"
import type { PageReader } from "../table/page-tree.ts"
import { undoingError } from "../undoing-error.ts"
import { readValue } from "./decoder.ts"
import { writeValue } from "./encoder.ts"
import { sharedTables, type TableSlot, tableSlotOf } from "./table-slot.ts"
import { UNREADABLE, Unsupported } from "./unsupported.ts"
import { valueClassesOfProcess, type ValueForm } from "./value-class.ts"

// Replicas vote on the texts and limits in this file. Change them only with `SEMANTICS_VERSION`.

/** The entries that {@link Table.range} returns. An entry must satisfy all the bounds that are given. */
export interface TableRange {
  /** Keys greater than this one. */
  readonly gt?: TableKey | undefined
  /** Keys from this one on. */
  readonly gte?: TableKey | undefined
  /** Keys less than this one. */
  readonly lt?: TableKey | undefined
  /** Keys up to this one. */
  readonly lte?: TableKey | undefined
  /** Strings that start with this string, or arrays that start with this array's parts. */
  readonly prefix?: TableKey | undefined
  /** Whether to begin with the greatest key. Default: false. */
  readonly reverse?: boolean | undefined
  /** The greatest number of entries. Default: all. */
  readonly limit?: number | undefined
}

/** A value whose objects, arrays, Maps and Sets are read-only. An object with methods keeps its type. */
export type DeepReadonly<Value> = Value extends string | number | bigint | boolean | null | undefined
  ? Value
  : Value extends ReadonlyMap<infer Key, infer Item>
    ? ReadonlyMap<DeepReadonly<Key>, DeepReadonly<Item>>
    : Value extends ReadonlySet<infer Item>
      ? ReadonlySet<DeepReadonly<Item>>
      : Value extends ReadonlyArray<unknown>
        ? { readonly [Index in keyof Value]: DeepReadonly<Value[Index]> }
        : unknown extends Value
          ? Value
          : [MethodsOf<Value>] extends [never]
            ? { readonly [Name in keyof Value]: DeepReadonly<Value[Name]> }
            : Value

type MethodsOf<Value> = {
  [Name in keyof Value]-?: unknown extends Value[Name]
    ? never
    : Value[Name] extends (...args: never) => unknown
      ? Name
      : never
}[keyof Value]

/**
 * A sorted map for an actor's field, which can hold millions of entries. Replicas keep its entries on disk, and a call
 * pays only for those that it uses. It works with `stateMachine` and `primaryBackup`.
 *
 * A key is a finite number, a string, or an array of those, of up to 512 bytes. A value is anything that a method may
 * return except `undefined`, of up to 64 KiB. `set` and `get` copy it, so call `set` again to store a change. Every method
 * throws a TypeError for a key of another kind.
 *
 * @example
 * ```ts
 * import { Table } from "lockstep"
 *
 * const lines = new Table<number, { amount: number }>()
 * lines.set(1, { amount: 30 }).set(2, { amount: -5 })
 * const latest = lines.range({ reverse: true, limit: 50 }).toArray()
 * ```
 */
export class Table<Key extends TableKey, Value> implements Iterable<[Key, DeepReadonly<Value>]> {
  readonly #slot: TableSlot = {
    contents: EMPTY_TABLE,
    values: sharedTables.runningValues(),
    binding: undefined,
  }

  /** Takes the first entries from a `Map`, from `array.entries()`, or from any other pairs. */
  constructor(entries: Iterable<readonly [Key, Value]> = []) {
    if (new.target !== Table) throw new TypeError("a class cannot extend Table")
    sharedTables.slots.set(Object.freeze(this), this.#slot)
    const byKey = new Map<string, string>()
    for (const entry of entries) {
      if (!Array.isArray(entry))
        throw undoingError("new Table() takes pairs of a key and a value: pass array.entries()")
      byKey.set(...encodeEntry(this.#slot, entry[0], entry[1]))
    }
    if (byKey.size > 0) this.#slot.contents = contentsOf([...byKey].toSorted(([a], [b]) => (a < b ? -1 : 1)))
  }

  /** The number of entries. */
  get size(): number {
    checkUsable(this.#slot)
    return this.#slot.contents.size
  }

  /** Whether an entry has this key. */
  has(key: Key): boolean {
    return valueIn(this.#slot.contents, pagesOf(this.#slot), keyText(key, "key")) !== undefined
  }

  /** Returns a copy of the key's value, or undefined if there is none. */
  get(key: Key): DeepReadonly<Value> | undefined {
    const text = valueIn(this.#slot.contents, pagesOf(this.#slot), keyText(key, "key"))
    return text === undefined
      ? undefined
      : (decodeTableValue(text, formOf(this.#slot)) as DeepReadonly<Value>) // as `set` took it
  }

  /**
   * Stores a copy of the value. Throws a TypeError if the key or the value is invalid, or exceeds a limit. Unless the
   * method catches that error, its call is undone and refused with `StateUnsupported`.
   */
  set(key: Key, value: DeepReadonly<Value>): this {
    const entry = encodeEntry(this.#slot, key, value)
    checkRoom(this.#slot, entry)
    write(this.#slot, entry)
    return this
  }

  /** Removes an entry. Returns false if there was none. */
  delete(key: Key): boolean {
    const { size } = this
    write(this.#slot, [keyText(key, "key"), ""])
    return this.size < size
  }

  /** Removes all entries, without reading them. */
  clear(): void {
    checkUsable(this.#slot)
    this.#slot.contents = EMPTY_TABLE
  }

  /**
   * Returns entries in the order of their keys. It reads each when the iteration reaches it, and shows the table as it
   * was at this call, so a loop may change the table.
   */
  range(options: TableRange = {}): IteratorObject<[Key, DeepReadonly<Value>], undefined> {
    const { reverse, limit = Number.POSITIVE_INFINITY } = options
    if (!(limit >= 0) || (typeof limit !== "number" && holdsAtSite("checksRangeLimit")))
      throw new RangeError("the `limit` of a table's range must be a number, and not negative")
    const [gt, gte, lt, lte, prefix] = BOUNDS.map((name) =>
      options[name] === undefined ? undefined : keyText(options[name], "bound"),
    )
    const [slot, range] = [this.#slot, keyRangeOf({ gt, gte, lt, lte, prefix })]
    const [form, { binding }] = [formOf(slot), slot]
    return entriesIn(slot.contents, pagesOf(slot), range, reverse ? "reverse" : "forward")
      .take(limit)
      .map(([key, value]) => {
        checkUsable({ binding })
        return [decodeKey(key) as Key, decodeTableValue(value, form) as DeepReadonly<Value>] // as `set` took them
      })
  }

  /** Returns all entries, like `range()`. */
  [Symbol.iterator](): IteratorObject<[Key, DeepReadonly<Value>], undefined> {
    return this.range()
  }
}

const BOUNDS = ["gt", "gte", "lt", "lte", "prefix"] as const

Object.defineProperty(Table.prototype, Symbol.toStringTag, { value: "Table" })

// A process may hold two copies of the framework.
Object.defineProperty(Table, Symbol.hasInstance, {
  value: (value: unknown) => tableSlotOf(value) !== undefined,
})

Object.defineProperty(Table.prototype, Symbol.for("nodejs.util.inspect.custom"), {
  value(this: object, depth: number, options: object, inspect: Inspect) {
    const slot = tableSlotOf(this)
    if (slot === undefined || slot.contents.tree !== undefined) return `Table(${slot?.contents.size ?? 0})`
    return inspect(new Map(tableOf({ ...slot, binding: undefined })), { ...options, depth }).replace(
      "Map",
      "Table",
    )
  },
})

type Inspect = (value: unknown, options: object) => string

/** Returns an independent copy of a table, with the same binding. Returns undefined for any other value. */
export function copyOfTable(value: unknown): Table<TableKey, unknown> | undefined {
  const slot = tableSlotOf(value)
  return slot && tableOf(slot)
}

export function tableOf(slot: Readonly<TableSlot>): Table<TableKey, unknown> {
  const table = new Table()
  Object.assign(tableSlotOf(table) ?? {}, slot)
  return table
}

/** Throws Malformed. */
export function decodeTableValue(text: string, form: ValueForm): unknown {
  return readValue(new ByteReader(Buffer.from(text, "latin1")), form, 0)
}

const VALUE_BYTES_MAX = 64 * 1024
/** A table's pages are deleted in one step, which this limit keeps short. */
const PAGE_COUNT_MAX = 250_000
const NO_KEY = "a table's key must be a finite number, a well-formed string, or an array of those"

function encodeEntry(slot: TableSlot, key: unknown, value: unknown): PageEntry {
  const text = encodeKey(key)
  if (text === undefined) throw undoingError(NO_KEY)
  if (keyBytesOf(text) > KEY_BYTES_MAX)
    throw undoingError(`a table's key has ${keyBytesOf(text)} bytes, but the limit is ${KEY_BYTES_MAX}`)
  if (value === undefined) throw undoingError("a table's value is undefined: use null, or delete the entry")
  return [text, encodeValue(value, formOf(slot))]
}

function checkRoom(slot: TableSlot, [key, value]: PageEntry): void {
  const isFull = (slot.contents.tree?.pageCount ?? 0) >= PAGE_COUNT_MAX
  if (isFull && value.length > (valueIn(slot.contents, pagesOf(slot), key)?.length ?? 0))
    throw undoingError(
      `a table has reached its limit of ${PAGE_COUNT_MAX} pages, about 1 GB: delete entries, or divide them among several tables or actors`,
    )
}

function write(slot: TableSlot, entry: PageEntry): void {
  const { contents, leaf } = withEntry(slot.contents, pagesOf(slot), entry)
  if (contents === slot.contents) return
  const { binding } = slot
  const exceeded = typeof binding === "object" && binding.charge(weightOf(entry), contents.tree?.id, leaf)
  if (exceeded) throw undoingError(exceeded)
  slot.contents = contents
}

const scratch = new ByteWriter(1024)

function encodeValue(value: unknown, form: ValueForm): string {
  scratch.reset()
  scratch.setLimit(2 * VALUE_BYTES_MAX)
  try {
    writeValue(scratch, value, { form, state: undefined, kinds: [], keys: [] }, 0)
    if (scratch.length <= VALUE_BYTES_MAX) return scratch.view().toString("latin1")
  } catch (cause) {
    if (isStackOverflow(cause)) throw cause
    if (!(cause instanceof TooLong))
      throw undoingError(`a table's value${cause instanceof Unsupported ? cause.message : ` ${UNREADABLE}`}`)
  }
  throw undoingError(
    `a table's value exceeds the limit of ${VALUE_BYTES_MAX} bytes: divide it among several entries`,
  )
}

function keyText(key: unknown, use: "key" | "bound"): string {
  const text = encodeKey(key, use)
  if (text === undefined) throw new TypeError(NO_KEY)
  return text
}

function formOf({ values }: TableSlot): ValueForm {
  return (values ?? valueClassesOfProcess()).wire
}

function pagesOf(slot: TableSlot): PageReader {
  checkUsable(slot)
  return typeof slot.binding === "object" ? slot.binding : UNBOUND
}

function checkUsable({ binding }: Pick<TableSlot, "binding">): void {
  if (binding !== "sealed" && binding?.isClosed !== true) return
  if (binding !== "sealed") throw new TypeError(OUTSIDE_CALL)
  throw new TypeError(
    "a migration can keep, rename or drop a table, but cannot read or write it. Rewrite its entries with commands",
  )
}

const OUTSIDE_CALL = "a table can be used only during a call of its actor"

const UNBOUND: PageReader = {
  read() {
    throw new TypeError(OUTSIDE_CALL)
  },
}
