// A page is a node of a B+tree: a header, the offset of each key and value, and their bytes. It is searched without
// decoding. Replicas vote on these bytes. Change the layout or the sizes only with `SEMANTICS_VERSION`.

/** A key and a value, as Latin-1 text. In an inner page, the value is a child's number. An empty value is a deletion. */
export type PageEntry = readonly [key: string, value: string]

/** A page holds this many bytes of entries, or one larger entry. */
export const PAGE_BYTES = 4000

/** The header begins like the row of a live actor of version 1. The level and the number of entries follow. */
const FORMAT = [1, 0] as const
const HEADER_BYTES = 5

/** Returns the bytes that an entry takes in a page. */
export function weightOf(entry: PageEntry | undefined): number {
  return entry === undefined ? 0 : entry[0].length + entry[1].length + 4
}

export function encodePage(level: number, entries: ReadonlyArray<PageEntry>): Buffer {
  const start = HEADER_BYTES + 4 * entries.length
  const bytes = entries.reduce((sum, entry) => sum + weightOf(entry), HEADER_BYTES)
  const page = newPage(level, entries.length, bytes)
  let at = HEADER_BYTES
  let text = ""
  for (const [key, value] of entries) {
    at = page.writeUInt16LE(start + text.length, at)
    at = page.writeUInt16LE(start + text.length + key.length, at)
    text += key + value
  }
  page.write(text, start, "latin1")
  return page
}

/**
 * Applies sorted changes to a leaf, by copying the bytes between them. That is several times faster than decoding it.
 * Returns undefined unless the leaf and the result are each exactly one page.
 */
export function patchLeaf(leaf: Buffer, changes: ReadonlyArray<PageEntry>): Buffer | undefined {
  const stored = countOf(leaf)
  if (stored === 0) return undefined
  const steps: Array<{ readonly from: number; readonly to: number; readonly added?: PageEntry | undefined }> =
    []
  let [next, count, bytes] = [0, stored, leaf.length]
  for (const change of changes) {
    const floor = floorIn(leaf, change[0])
    const key = keyAt(leaf, floor)
    const [to, added] = [key < change[0] ? floor + 1 : floor, change[1] === "" ? undefined : change]
    steps.push({ from: next, to, added })
    next = key === change[0] ? to + 1 : to
    count += Number(added !== undefined) - (next - to)
    bytes += weightOf(added) - (startOf(leaf, 2 * next) - startOf(leaf, 2 * to) + 4 * (next - to))
  }
  if (count === 0 || bytes > HEADER_BYTES + PAGE_BYTES) return undefined
  steps.push({ from: next, to: stored })
  const page = newPage(0, count, bytes)
  let [cell, at] = [HEADER_BYTES, HEADER_BYTES + 4 * count]
  for (const { from, to, added } of steps) {
    const [start, end] = [startOf(leaf, 2 * from), startOf(leaf, 2 * to)]
    for (let i = 2 * from; i < 2 * to; i++)
      cell = page.writeUInt16LE(uint16At(leaf, HEADER_BYTES + 2 * i) - start + at, cell)
    at += leaf.copy(page, at, start, end)
    for (const text of added ?? []) {
      cell = page.writeUInt16LE(at, cell)
      at += page.write(text, at, "latin1")
    }
  }
  return page
}

function newPage(level: number, count: number, bytes: number): Buffer {
  // A page outlives the other contents of Node's pool.
  const page = Buffer.allocUnsafeSlow(bytes)
  page.set([...FORMAT, level])
  page.writeUInt16LE(count, 3)
  return page
}

/** A leaf has level 0. */
export function levelOf(page: Buffer): number {
  return page[2] ?? 0
}

export function countOf(page: Buffer): number {
  return uint16At(page, 3)
}

export function keyAt(page: Buffer, index: number): string {
  return page.toString("latin1", startOf(page, 2 * index), startOf(page, 2 * index + 1))
}

export function valueAt(page: Buffer, index: number): string {
  return page.toString("latin1", startOf(page, 2 * index + 1), startOf(page, 2 * index + 2))
}

/** Returns the number of an inner page's child. Reading the digits spares a string at each step of a search. */
export function childAt(page: Buffer, index: number): number {
  let number = 0
  for (let at = startOf(page, 2 * index + 1), end = startOf(page, 2 * index + 2); at < end; at++)
    number = 10 * number + (page[at] ?? 0) - 48
  return number
}

export function entriesOf(page: Buffer): Array<PageEntry> {
  const text = page.toString("latin1")
  const entries: Array<PageEntry> = []
  for (let cell = 0; cell < 2 * countOf(page); cell += 2) {
    const middle = startOf(page, cell + 1)
    entries.push([text.slice(startOf(page, cell), middle), text.slice(middle, startOf(page, cell + 2))])
  }
  return entries
}

/** Returns the numbers of an inner page's children. */
export function childrenOf(page: Buffer): Array<number> {
  return entriesOf(page).map(([, child]) => Number(child))
}

/** Returns the index of the last entry whose key is at most `key`, or 0 if there is none. */
export function floorIn(page: Buffer, key: string): number {
  let low = 0
  for (let high = countOf(page) - 1; low < high;) {
    const middle = (low + high + 1) >> 1
    const start = startOf(page, 2 * middle)
    const length = startOf(page, 2 * middle + 1) - start
    let order = 0
    for (let i = 0; order === 0 && i < length && i < key.length; i++)
      order = (page[start + i] ?? 0) - key.charCodeAt(i)
    if ((order || length - key.length) <= 0) low = middle
    else high = middle - 1
  }
  return low
}

/** Divides entries into pages. The `"last"` page of a level is filled, for appends. Any other is divided evenly. */
export function divide(entries: ReadonlyArray<PageEntry>, place: "last" | "inner"): Array<Array<PageEntry>> {
  const total = entries.reduce((sum, entry) => sum + weightOf(entry), 0)
  const target = place === "last" ? PAGE_BYTES : total / Math.ceil(total / PAGE_BYTES)
  const parts: Array<Array<PageEntry>> = []
  let bytes = Number.POSITIVE_INFINITY
  for (const entry of entries) {
    if (bytes >= target || bytes + weightOf(entry) > PAGE_BYTES) {
      parts.push([])
      bytes = 0
    }
    parts.at(-1)?.push(entry)
    bytes += weightOf(entry)
  }
  return parts
}

function startOf(page: Buffer, cell: number): number {
  return cell < 2 * countOf(page) ? uint16At(page, HEADER_BYTES + 2 * cell) : page.length
}

function uint16At(page: Buffer, at: number): number {
  return (page[at] ?? 0) | ((page[at + 1] ?? 0) << 8)
}
