import { OUTBOX_CLASS } from "@lockstep/actor"
import { invariant, Malformed, ownCopyOf } from "@lockstep/core"
import { type Codec, decode, encode } from "@lockstep/core/codec"

/** A row of the built-in class `lockstep/Outbox`, as of the moment when the change was taken. */
export interface OutboxRowChange {
  readonly key: string
  /** Encodes the row. Returns undefined if the row was deleted. */
  encode(): Uint8Array | undefined
}

/** Keeps an index or a total in step with a table. A replaced value is removed before the new one is added. */
export interface RowObserver<Value> {
  added(value: Value): void
  removed(value: Value): void
}

/** `key` begins with the letter of the row's table. */
type RowTest = (key: string, value: unknown) => boolean

type AnyTable = Pick<RowTable<never, never>, "load" | "takeChanges" | "rows" | "freeze" | "deleteFrozen">

/** All rows of one outbox. The first letter of a row's key names its table. */
export class RowStore {
  readonly #tables = new Map<string, AnyTable>()

  /** Creates a table whose keys are texts. */
  named<Value>(letter: string, codec: Codec<Value>, observer?: RowObserver<Value>): RowTable<string, Value> {
    return this.#add(letter, new RowTable(letter, String, codec, observer))
  }

  /** Creates a table whose keys are numbers. */
  numbered<Value>(
    letter: string,
    codec: Codec<Value>,
    observer?: RowObserver<Value>,
  ): RowTable<number, Value> {
    return this.#add(letter, new RowTable(letter, Number, codec, observer))
  }

  /** Sets or deletes a row that storage already has in this form. Throws Malformed. */
  load(key: string, bytes: Uint8Array | undefined): void {
    const table = this.#tables.get(key.charAt(0))
    if (table === undefined) throw new Malformed(`the outbox has an unknown row ${JSON.stringify(key)}`)
    table.load(key.slice(1), bytes)
  }

  /** Returns the rows that have changed since the last call. */
  takeChanges(): Array<OutboxRowChange> {
    const changes: Array<OutboxRowChange> = []
    for (const table of this.#tables.values()) table.takeChanges(changes)
    return changes
  }

  *rows(): Generator<OutboxRowChange> {
    for (const table of this.#tables.values()) yield* table.rows()
  }

  /** Returns the rows of one table, sorted by key. */
  rowsOf(letter: string): ReadonlyArray<OutboxRowChange> {
    return [...(this.#tables.get(letter)?.rows() ?? [])].toSorted((a, b) => (a.key < b.key ? -1 : 1))
  }

  /** See {@link RowTable.freeze}. */
  freeze(isFrozen: RowTest | undefined): void {
    for (const table of this.#tables.values()) table.freeze(isFrozen)
  }

  /** Deletes up to `countMax` frozen rows, the same ones at every replica. Returns their number. */
  deleteFrozen(countMax: number): number {
    let count = 0
    for (const table of this.#tables.values()) count += table.deleteFrozen(countMax - count)
    return count
  }

  #add<Table extends AnyTable>(letter: string, table: Table): Table {
    invariant(!this.#tables.has(letter), "each table of the outbox has its own letter")
    this.#tables.set(letter, table)
    return table
  }
}

/**
 * A map that remembers which of its rows storage lacks. Values are immutable, so a change can be encoded after
 * the table has moved on. A row that is added and deleted between two checkpoints is never encoded.
 */
export class RowTable<Key extends string | number, Value> {
  readonly #letter: string
  readonly #parseKey: (text: string) => Key
  readonly #codec: Codec<Value>
  readonly #observer: RowObserver<Value> | undefined
  #values = new Map<Key, Value>()
  /** The changed keys, each with whether storage has a row for it. */
  readonly #changed = new Map<Key, boolean>()
  #highestKey: Key | undefined
  #isSorted = true
  #isFrozen: RowTest | undefined
  readonly #frozen = new Map<Key, Value>()
  /** The keys of `#frozen`, highest first. Undefined until they are needed. */
  #frozenKeys: Array<Key> | undefined

  constructor(
    letter: string,
    parseKey: (text: string) => Key,
    codec: Codec<Value>,
    observer?: RowObserver<Value>,
  ) {
    this.#letter = letter
    this.#parseKey = parseKey
    this.#codec = withClassVersion(codec)
    this.#observer = observer
  }

  get size(): number {
    return this.#values.size
  }

  get(key: Key): Value | undefined {
    return this.#values.get(key)
  }

  set(key: Key, value: Value): void {
    const existed = this.#replace(key, value)
    if (!this.#changed.has(key)) this.#changed.set(key, existed)
  }

  delete(key: Key): void {
    if (!this.#replace(key, undefined)) return
    if (this.#changed.get(key) === false) this.#changed.delete(key)
    else this.#changed.set(key, true)
  }

  /** Iterates in the order of the keys, which does not depend on how the rows were loaded. */
  values(): MapIterator<Value> {
    if (!this.#isSorted) this.#values = new Map([...this.#values].toSorted(([a], [b]) => (a < b ? -1 : 1)))
    this.#isSorted = true
    return this.#values.values()
  }

  /** Iterates in an order that may differ between replicas. */
  unordered(): MapIterator<Value> {
    return this.#values.values()
  }

  /** Iterates in an order that may differ between replicas. */
  keys(): MapIterator<Key> {
    return this.#values.keys()
  }

  load(text: string, bytes: Uint8Array | undefined): void {
    const key = this.#parseKey(text)
    const value = bytes && decode(this.#codec, ownCopyOf(bytes))
    this.#changed.delete(key)
    if (this.#isFrozen === undefined) return void this.#replace(key, value)
    const isFrozen = value !== undefined && this.#isFrozen(this.#letter + text, value)
    if (isFrozen) this.#frozen.set(key, value)
    else this.#frozen.delete(key)
    this.#frozenKeys = undefined
    this.#replace(key, isFrozen ? undefined : value)
  }

  /**
   * Hides the rows that pass the test from the table's readers and its observer, while storage keeps them. Rows that
   * were frozen before return.
   */
  freeze(isFrozen: RowTest | undefined): void {
    // An index may still hold the old object, and must take it for a stale one.
    for (const [key, value] of this.#frozen) this.#replace(key, { ...value })
    this.#frozen.clear()
    this.#frozenKeys = undefined
    this.#isFrozen = isFrozen
    if (isFrozen === undefined) return
    for (const [key, value] of this.#values) {
      if (!isFrozen(`${this.#letter}${key}`, value)) continue
      this.#replace(key, undefined)
      this.#frozen.set(key, value)
    }
  }

  deleteFrozen(countMax: number): number {
    const keys = (this.#frozenKeys ??= [...this.#frozen.keys()].toSorted((a, b) => (a < b ? 1 : -1)))
    const deleted = keys.splice(Math.max(0, keys.length - countMax))
    for (const key of deleted) {
      this.#frozen.delete(key)
      this.#changed.set(key, true)
    }
    return deleted.length
  }

  takeChanges(into: Array<OutboxRowChange>): void {
    if (this.#changed.size === 0) return
    for (const key of this.#changed.keys()) into.push(this.#rowOf(key))
    this.#changed.clear()
  }

  *rows(): Generator<OutboxRowChange> {
    for (const keys of [this.#values.keys(), this.#frozen.keys()])
      for (const key of keys) yield this.#rowOf(key)
  }

  #rowOf(key: Key): OutboxRowChange {
    return new TakenRow(this.#letter, key, this.#codec, this.#values.get(key) ?? this.#frozen.get(key))
  }

  /** Returns whether the key had a value. */
  #replace(key: Key, value: Value | undefined): boolean {
    const before = this.#values.get(key)
    if (before !== undefined) this.#observer?.removed(before)
    if (value === undefined) return this.#values.delete(key)
    if (this.#highestKey === undefined || key > this.#highestKey) this.#highestKey = key
    else if (before === undefined) this.#isSorted = false
    this.#values.set(key, value)
    this.#observer?.added(value)
    return before !== undefined
  }
}

/** One checkpoint may take the rows of two full backlogs at once, so a row holds no closure and no text of its own. */
class TakenRow<Value> implements OutboxRowChange {
  readonly #letter: string
  readonly #key: string | number
  readonly #codec: Codec<Value>
  readonly #value: Value | undefined

  constructor(letter: string, key: string | number, codec: Codec<Value>, value: Value | undefined) {
    this.#letter = letter
    this.#key = key
    this.#codec = codec
    this.#value = value
  }

  get key(): string {
    return `${this.#letter}${this.#key}`
  }

  encode(): Uint8Array | undefined {
    return this.#value === undefined ? undefined : encode(this.#codec, this.#value)
  }
}

/** Decodes a stored row of the table with this codec. Throws Malformed. */
export function decodeRow<Value>(codec: Codec<Value>, bytes: Uint8Array): Value {
  return decode(withClassVersion(codec), bytes)
}

/** Like the row of an actor, an outbox row starts with the version of its class. */
export function withClassVersion<Value>(codec: Codec<Value>): Codec<Value> {
  return {
    write(to, value) {
      to.varint(OUTBOX_CLASS.version)
      codec.write(to, value)
    },
    read(from) {
      if (from.varint() !== OUTBOX_CLASS.version) throw new Malformed("an outbox row has an unknown version")
      return codec.read(from)
    },
  }
}
