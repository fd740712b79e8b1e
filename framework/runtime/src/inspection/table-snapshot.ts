import { isDeletedRow } from "@lockstep/actor"
import {
  ALL_KEYS,
  asBuffer,
  countOf,
  decodeTableValue,
  encodeKey,
  entriesIn,
  keyAt,
  levelOf,
  Malformed,
  NO_VALUES,
  type PageReader,
  type TableSlot,
} from "@lockstep/core"
import type { FieldSnapshot, PageName, TableCursor, TableSnapshot } from "../reports/inspection.ts"
import { sizeOfField, snapshotField } from "./field-snapshot.ts"

/** Selects the entries that a snapshot holds. Equal tables give equal entries for an equal selection. */
export type EntrySelection =
  /** The first entries of each table, or those at a cursor. */
  | { readonly _tag: "Page"; readonly cursor?: TableCursor | undefined }
  /** The places at which a difference is likely: at a disputed call's arguments, or in differing pages. */
  | {
      readonly _tag: "Evidence"
      readonly args?: ReadonlyArray<unknown>
      readonly pages?: ReadonlyArray<PageName>
    }

/** Reads one actor's pages, as they are at the position of its row. */
export interface TableSource {
  readonly selection: EntrySelection
  read(tree: number, page: number): Uint8Array | undefined
}

const PAGE_ENTRIES = 20
const EVIDENCE_ENTRIES_MAX = 1000
const ARGUMENTS_MAX = 8

/** Records some entries of a table in about `bytesMax`. Its cost does not depend on the table's size. */
export function snapshotTable({ contents }: TableSlot, source: TableSource, bytesMax: number): TableSnapshot {
  const { selection } = source
  const [recorder, { low, high }] = [new EntryRecorder(contents, source, bytesMax), ALL_KEYS]
  try {
    if (selection._tag === "Page") {
      const after = encodeKey(selection.cursor?.after)
      recorder.record(after === undefined ? low : `${after}\0`, PAGE_ENTRIES)
      return recorder.snapshot
    }
    for (const { tree, page } of selection.pages ?? [])
      if (tree === contents.tree?.id) recorder.recordLeaf(tree, page)
    const keys = (selection.args ?? [])
      .slice(0, ARGUMENTS_MAX)
      .flatMap((arg, i, all) => [arg, [arg], all.slice(0, i + 1)])
    for (const key of keys.flatMap((one) => encodeKey(one) ?? []))
      if (key.length < bytesMax / 16) recorder.record(key, PAGE_ENTRIES / 4)
    recorder.record(recorder.keyBefore(high, PAGE_ENTRIES), PAGE_ENTRIES)
    for (const [key] of contents.buffer.all) recorder.record(key, 1)
    recorder.record(low, EVIDENCE_ENTRIES_MAX)
    return recorder.snapshot
  } catch (cause) {
    if (!(cause instanceof Malformed)) throw cause
    return { ...recorder.snapshot, failure: cause.message }
  }
}

class EntryRecorder {
  readonly #contents: TableSlot["contents"]
  readonly #source: TableSource
  readonly #entryBytesMax: number
  readonly #entries = new Map<string, FieldSnapshot>()
  readonly #ranges: Array<TableSnapshot["ranges"][number]> = []
  /** A checkpoint reads a whole bucket for each page. */
  readonly #cache = new Map<number, Uint8Array | undefined>()
  #room: number

  constructor(contents: TableSlot["contents"], source: TableSource, bytesMax: number) {
    this.#contents = contents
    this.#source = source
    this.#entryBytesMax = bytesMax / 4
    this.#room = bytesMax
  }

  get snapshot(): TableSnapshot {
    const entries = [...this.#entries.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1))
    return { size: this.#contents.size, entries, ranges: this.#ranges }
  }

  /** Records up to `count` entries from the key `low` on, and the range in which there are no others. */
  record(low: string, count: number): void {
    if (this.#room <= 0) return
    let [high, left] = [ALL_KEYS.high, count]
    for (const [key, text] of entriesIn(this.#contents, this.#pages, { low, high })) {
      if (left-- === 0 || this.#room <= 0) {
        high = key
        break
      }
      if (this.#entries.has(key)) continue
      const entry = snapshotField(key, decodeTableValue(text, NO_VALUES.wire), this.#entryBytesMax)
      this.#entries.set(key, entry)
      this.#room -= sizeOfField(entry)
    }
    this.#ranges.push({ low, high })
    this.#room -= low.length + high.length
  }

  /** Begins at the entry before the leaf, so that the range covers the keys that only a peer's leaf has. */
  recordLeaf(tree: number, number: number): void {
    const page = this.#find(tree, number)
    if (page !== undefined && levelOf(page) === 0)
      this.record(this.keyBefore(keyAt(page, 0), 1), countOf(page) + 1)
  }

  /** Returns the key that lies `count` entries below `high`, or the start of the table. */
  keyBefore(high: string, count: number): string {
    const below = entriesIn(this.#contents, this.#pages, { ...ALL_KEYS, high }, "reverse")
    return below.drop(count - 1).next().value?.[0] ?? ALL_KEYS.low
  }

  readonly #pages: PageReader = {
    read: (tree, number) => {
      const page = this.#find(tree, number)
      if (page === undefined) throw new Malformed(`page ${number} is missing`)
      return page
    },
  }

  #find(tree: number, number: number): Buffer | undefined {
    const page = this.#cache.get(number) ?? this.#source.read(tree, number)
    this.#cache.set(number, page)
    return page === undefined || isDeletedRow(page) ? undefined : asBuffer(page)
  }
}
