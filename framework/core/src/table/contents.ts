import { type ByteReader, type ByteWriter, Malformed } from "../bytes.ts"
import { SortedTree, type TreeAggregator } from "../sorted-tree.ts"
import { type Gaps, NO_GAPS, rangesAround, withGap } from "./gaps.ts"
import { ALL_KEYS, type KeyRange } from "./key.ts"
import { type PageEntry, weightOf } from "./page.ts"
import {
  changeTree,
  findInTree,
  overlay,
  type PageReader,
  type PageTree,
  type PageWriter,
  readTree,
  type ScanDirection,
  scanTree,
  type TreePlace,
  writeTree,
} from "./page-tree.ts"

// Replicas vote on the encoding, and on when a buffer is due. Change either only with `SEMANTICS_VERSION`.

/** A table at one moment: a buffer of recent writes over a tree of pages. It is immutable, so a copy is free. */
export interface TableContents {
  readonly size: number
  /** Undefined while all entries are in the buffer. */
  readonly tree: PageTree | undefined
  /** The greatest key in the pages, so that an append reads none. */
  readonly lastKey: string
  readonly buffer: SortedTree<PageEntry>
  readonly bufferBytes: number
  /** Whether the buffer replaces or deletes an entry in a page. */
  readonly hidesEntries: boolean
  /** The stored entries that the buffer has deleted. They are not encoded, so the first range finds them after decoding. */
  gaps: Gaps | undefined
}

export const EMPTY_TABLE: TableContents = {
  size: 0,
  tree: undefined,
  lastKey: "",
  buffer: SortedTree.of([]),
  bufferBytes: 0,
  hidesEntries: false,
  gaps: NO_GAPS,
}

const BUFFER_BYTES_DUE = 2048

/** Returns a table without pages. The entries must be sorted. */
export function contentsOf(entries: ReadonlyArray<PageEntry>): TableContents {
  const bufferBytes = entries.reduce((sum, entry) => sum + weightOf(entry), 0)
  return { ...EMPTY_TABLE, size: entries.length, buffer: SortedTree.of(entries), bufferBytes }
}

export function valueIn(contents: TableContents, pages: PageReader, key: string): string | undefined {
  const buffered = contents.buffer.get(key, compare)
  return (buffered === undefined ? findStored(contents, pages, key)?.value : buffered[1]) || undefined
}

/** Returns the contents with an entry set or deleted, and the stored leaf that this will change, unless it appends. */
export function withEntry(
  contents: TableContents,
  pages: PageReader,
  entry: PageEntry,
): { readonly contents: TableContents; readonly leaf: number | undefined } {
  const { size, tree, lastKey, buffer, bufferBytes, hidesEntries, gaps } = contents
  const [key, value] = entry
  const [buffered, stored] = [buffer.get(key, compare), findStored(contents, pages, key)]
  const [old, isStored] = [buffered?.[1] ?? stored?.value ?? "", stored?.value !== undefined]
  if (value === old) return { contents, leaf: undefined }
  const kept = value === "" && !isStored ? undefined : entry
  return {
    leaf: stored?.leaf,
    contents: {
      size: size + Number(value !== "") - Number(old !== ""),
      tree,
      lastKey,
      buffer: buffer.with(key, kept, compare),
      bufferBytes: bufferBytes + weightOf(kept) - weightOf(buffered),
      hidesEntries: hidesEntries || isStored,
      gaps: gaps && value === "" && stored?.value !== undefined ? withGap(gaps, key, stored.nextKey) : gaps,
    },
  }
}

/** Skips each run of deleted entries in one step, so that a range costs the same after any number of deletions. */
export function entriesIn(
  contents: TableContents,
  pages: PageReader,
  range: KeyRange = ALL_KEYS,
  direction: ScanDirection = "forward",
): Generator<PageEntry, undefined> {
  const { buffer, hidesEntries } = contents
  const written = buffer.between(range, direction, compare, hidesEntries ? HAS_VALUE : undefined)
  return overlay(storedIn(contents, pages, range, direction), written, direction)
}

const HAS_VALUE: TreeAggregator<PageEntry, boolean> = {
  of: ([, value]) => value !== "",
  combine: (values) => values.includes(true),
}

/** Returns the stored entries that have not been deleted. */
function* storedIn(
  contents: TableContents,
  pages: PageReader,
  range: KeyRange,
  direction: ScanDirection,
): Generator<PageEntry, undefined> {
  const { tree, buffer } = contents
  if (tree === undefined) return
  contents.gaps ??= buffer.all.reduce((gaps, [key, value]) => {
    const nextKey = value === "" ? findInTree(tree, pages, key).nextKey : undefined
    return nextKey === undefined ? gaps : withGap(gaps, key, nextKey)
  }, NO_GAPS)
  for (const part of rangesAround(contents.gaps, range, direction))
    yield* scanTree(tree, pages, part, direction)
}

/** Whether the buffer must move into pages. No page may keep what a command has replaced or deleted. */
export function isFlushDue({ bufferBytes, hidesEntries }: TableContents): boolean {
  return hidesEntries || bufferBytes >= BUFFER_BYTES_DUE
}

/** Moves the buffer into pages, which invalidates `contents`. A new tree gets the id `freeId`. */
export function flushed(contents: TableContents, pages: PageWriter, freeId: number): TableContents {
  const changes = contents.buffer.all
  const tree = changeTree(contents.tree ?? freeId, pages, changes)
  if (tree === undefined) return EMPTY_TABLE
  const isSameLast = (changes.at(-1)?.[0] ?? "") < contents.lastKey
  const lastKey = isSameLast ? contents.lastKey : scanTree(tree, pages, ALL_KEYS, "reverse").next().value?.[0]
  return { ...EMPTY_TABLE, size: contents.size, tree, lastKey: lastKey ?? "" }
}

export function writeTableContents(writer: ByteWriter, contents: TableContents): void {
  const write = (text: string): void => {
    writer.varint(text.length)
    writer.ascii(text)
  }
  writeTree(writer, contents.tree)
  if (contents.tree !== undefined) {
    writer.varint(contents.size)
    writer.byte(Number(contents.hidesEntries))
    write(contents.lastKey)
  }
  const entries = contents.buffer.all
  writer.varint(entries.length)
  for (const [key, value] of entries) {
    write(key)
    write(value)
  }
}

/** Throws {@link Malformed}. */
export function readTableContents(reader: ByteReader): TableContents {
  const read = (): string => reader.ascii(reader.varint())
  const tree = readTree(reader)
  const stored = tree && { size: reader.varint(), hidesEntries: reader.flag(), lastKey: read() }
  const entries = Array.from({ length: reader.count() }, (): PageEntry => [read(), read()])
  const isInvalid = ([key, value]: PageEntry, i: number): boolean =>
    key <= (entries[i - 1]?.[0] ?? "") || (value === "" && stored?.hidesEntries !== true)
  if (entries.some(isInvalid))
    throw new Malformed("the entries of a table are not in order, or one has no value")
  return { ...contentsOf(entries), ...stored, tree, gaps: stored?.hidesEntries ? undefined : NO_GAPS }
}

function findStored({ tree, lastKey }: TableContents, pages: PageReader, key: string): TreePlace | undefined {
  return tree === undefined || key > lastKey ? undefined : findInTree(tree, pages, key)
}

function compare([own]: PageEntry, key: string): number {
  return own < key ? -1 : own > key ? 1 : 0
}
