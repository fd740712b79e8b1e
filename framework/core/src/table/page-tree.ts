import type { ByteReader, ByteWriter } from "../bytes.ts"
import { invariant } from "../invariant.ts"
import { ALL_KEYS, type KeyRange } from "./key.ts"
import {
  childAt,
  childrenOf,
  countOf,
  divide,
  encodePage,
  entriesOf,
  floorIn,
  keyAt,
  levelOf,
  type PageEntry,
  patchLeaf,
  valueAt,
} from "./page.ts"

// A B+tree whose pages change in place. Full pages split, empty pages go, and none merge. An inner page holds the first
// key of each child, so it never keeps a deleted key. The first child of a level needs none, which spares a queue's
// inner pages. Replicas vote on the layout. Change it only with `SEMANTICS_VERSION`.

/** A pointer to one state of a tree. It is invalid once the tree has changed. */
export interface PageTree {
  /** Distinguishes the trees of one actor. */
  readonly id: number
  readonly root: number
  readonly pageCount: number
  /** The highest number that a page has had. */
  readonly lastPage: number
  readonly revision: number
}

/** Reads the pages of one actor. Throws if a page is missing. */
export interface PageReader {
  read(tree: number, page: number): Buffer
}

export interface PageWriter extends PageReader {
  /** Undefined deletes the page. */
  write(tree: number, page: number, bytes: Buffer | undefined): void
  /** Present if large subtrees are deleted later. */
  readonly discarded?: DiscardedSubtrees | undefined
}

/** The subtrees of one actor that no tree leads to any more, and whose pages still exist. */
export interface DiscardedSubtrees {
  /** `root` is an inner page. */
  add(tree: number, root: number, lastPage: number): void
  /** Returns the number after which a new tree with this id must begin. */
  lastPageOf(tree: number): number
}

/** The place of a key in a tree. `leaf` is the number of the page to which the key belongs. */
export type TreePlace =
  | { readonly leaf: number; readonly value: undefined; readonly nextKey: undefined }
  /** `nextKey` is the tree's next key, or a bound above all keys. */
  | { readonly leaf: number; readonly value: string; readonly nextKey: string }

export function findInTree({ id, root }: PageTree, pages: PageReader, key: string): TreePlace {
  let nextPage: Buffer | undefined
  let nextAt = 0
  for (let leaf = root; ;) {
    const page = pages.read(id, leaf)
    const at = floorIn(page, key)
    if (at + 1 < countOf(page)) {
      nextPage = page
      nextAt = at + 1
    }
    if (levelOf(page) > 0) leaf = childAt(page, at)
    else if (keyAt(page, at) !== key) return { leaf, value: undefined, nextKey: undefined }
    else
      return { leaf, value: valueAt(page, at), nextKey: nextPage ? keyAt(nextPage, nextAt) : ALL_KEYS.high }
  }
}

/** Reads each page when the iteration reaches it. */
export function* scanTree(
  { id, root }: Pick<PageTree, "id" | "root">,
  pages: PageReader,
  range: KeyRange,
  direction: ScanDirection,
): Generator<PageEntry, undefined> {
  const page = pages.read(id, root)
  const [first, last] = [floorIn(page, range.low), floorIn(page, range.high)]
  for (let i = first; i <= last; i++) {
    const at = direction === "forward" ? i : first + last - i
    if (levelOf(page) > 0) yield* scanTree({ id, root: childAt(page, at) }, pages, range, direction)
    else {
      const key = keyAt(page, at)
      if (key >= range.low && key < range.high) yield [key, valueAt(page, at)]
    }
  }
}

export type ScanDirection = "forward" | "reverse"

/** Merges two sorted sequences. An entry of `changes` replaces or deletes the stored one. */
export function* overlay(
  stored: Iterator<PageEntry, undefined>,
  changes: Iterable<PageEntry>,
  direction: ScanDirection,
): Generator<PageEntry, undefined> {
  let next = stored.next().value
  for (const change of changes) {
    while (next !== undefined && (direction === "forward" ? next[0] < change[0] : next[0] > change[0])) {
      yield next
      next = stored.next().value
    }
    if (change[1] !== "") yield change
    if (next?.[0] === change[0]) next = stored.next().value
  }
  for (; next !== undefined; next = stored.next().value) yield next
}

/** Applies sorted changes to a tree, or to a new one with this id. Returns undefined if no entry remains. */
export function changeTree(
  tree: PageTree | number,
  pages: PageWriter,
  changes: ReadonlyArray<PageEntry>,
): PageTree | undefined {
  const edit = new TreeEdit(tree, pages)
  return edit.finish(edit.change(edit.root, changes, ROOT))
}

/** Deletes the entries below `low`, and reads only one leaf. Returns undefined if no entry remains. */
export function trimTree(tree: PageTree, pages: PageWriter, low: string): PageTree | undefined {
  const edit = new TreeEdit(tree, pages)
  return edit.finish(edit.trim(tree.root, low))
}

/** Deletes all pages of a tree, or leaves a large one to `pages.discarded`. Reads no leaf but the root. */
export function dropTree(tree: PageTree, pages: PageWriter): void {
  const level = levelOf(pages.read(tree.id, tree.root))
  if (level > 1 && pages.discarded !== undefined)
    return pages.discarded.add(tree.id, tree.root, tree.lastPage)
  const edit = new TreeEdit(tree, pages)
  edit.drop(tree.root, level)
  edit.finish([])
}

export function isSameTree(a: PageTree, b: PageTree): boolean {
  return TREE_FIELDS.every((field) => a[field] === b[field])
}

export function writeTree(writer: ByteWriter, tree: PageTree | undefined): void {
  if (tree === undefined) writer.varint(0)
  else for (const field of TREE_FIELDS) writer.varint(tree[field])
}

export function readTree(reader: ByteReader): PageTree | undefined {
  const next = (): number => reader.varint()
  const root = next()
  return root === 0 ? undefined : { root, id: next(), pageCount: next(), lastPage: next(), revision: next() }
}

const TREE_FIELDS = ["root", "id", "pageCount", "lastPage", "revision"] as const

/** The place of a page in its level. */
interface Place {
  readonly isFirst: boolean
  readonly isLast: boolean
}

const ROOT: Place = { isFirst: true, isLast: true }
const NEW_PAGE = 0
const EMPTY_LEAF = encodePage(0, [])

/** One change of a tree. A method that rewrites a page returns the entries that replace it in its parent. */
class TreeEdit {
  readonly root: number
  readonly #pages: PageWriter
  readonly #id: number
  readonly #revision: number
  #pageCount: number
  #lastPage: number

  constructor(tree: PageTree | number, pages: PageWriter) {
    const from =
      typeof tree === "number"
        ? {
            id: tree,
            root: NEW_PAGE,
            pageCount: 0,
            lastPage: pages.discarded?.lastPageOf(tree) ?? 0,
            revision: 0,
          }
        : tree
    this.root = from.root
    this.#pages = pages
    this.#id = from.id
    this.#revision = from.revision + 1
    this.#pageCount = from.pageCount
    this.#lastPage = from.lastPage
  }

  change(number: number, changes: ReadonlyArray<PageEntry>, place: Place): ReadonlyArray<PageEntry> {
    const page = this.#read(number)
    const level = levelOf(page)
    if (level === 0) {
      const patched = patchLeaf(page, changes)
      if (patched === undefined)
        return this.#store(number, 0, [...overlay(entriesOf(page).values(), changes, "forward")], place)
      this.#pages.write(this.#id, number, patched)
      return [[place.isFirst ? "" : keyAt(patched, 0), String(number)]]
    }
    const replaced = new Map<number, ReadonlyArray<PageEntry>>()
    for (const [at, part] of Map.groupBy(changes, ([key]) => floorIn(page, key))) {
      const children = this.change(childAt(page, at), part, {
        isFirst: place.isFirst && at === 0,
        isLast: place.isLast && at === countOf(page) - 1,
      })
      if (children.length !== 1 || children[0]?.[0] !== keyAt(page, at)) replaced.set(at, children)
    }
    if (replaced.size === 0) return [[place.isFirst ? "" : keyAt(page, 0), String(number)]]
    const entries = entriesOf(page).flatMap((entry, at) => replaced.get(at) ?? [entry])
    return this.#store(number, level, entries, place)
  }

  trim(number: number, low: string): ReadonlyArray<PageEntry> {
    const page = this.#read(number)
    const [level, entries, at] = [levelOf(page), entriesOf(page), floorIn(page, low)]
    if (level > 0) for (const [, child] of entries.slice(0, at)) this.#cut(Number(child), level - 1)
    const kept =
      level === 0
        ? entries.filter(([key]) => key >= low)
        : [...this.trim(childAt(page, at), low), ...entries.slice(at + 1)]
    return this.#store(number, level, kept, ROOT)
  }

  drop(number: number, level: number): void {
    if (level > 0) for (const child of childrenOf(this.#read(number))) this.drop(child, level - 1)
    this.#delete(number)
  }

  /** Makes one root of the pages that have replaced the last one. */
  finish(top: ReadonlyArray<PageEntry>): PageTree | undefined {
    if (top[0] === undefined) {
      invariant(this.#pageCount === 0, "an empty tree has no pages")
      return undefined
    }
    const root = Number(top[0][1])
    const page = this.#read(root)
    if (top.length > 1) return this.finish(this.#store(NEW_PAGE, levelOf(page) + 1, top, ROOT))
    if (levelOf(page) > 0 && countOf(page) === 1) {
      this.#delete(root)
      return this.finish(entriesOf(page))
    }
    const [id, pageCount, lastPage, revision] = [this.#id, this.#pageCount, this.#lastPage, this.#revision]
    return { id, root, pageCount, lastPage, revision }
  }

  #cut(number: number, level: number): void {
    const { discarded } = this.#pages
    if (level === 0 || discarded === undefined) return this.drop(number, level)
    this.#pageCount -= this.#sizeOf(number, level)
    discarded.add(this.#id, number, this.#lastPage)
  }

  #sizeOf(number: number, level: number): number {
    if (level === 0) return 1
    return childrenOf(this.#read(number)).reduce((sum, child) => sum + this.#sizeOf(child, level - 1), 1)
  }

  #store(
    number: number,
    level: number,
    entries: ReadonlyArray<PageEntry>,
    place: Place,
  ): ReadonlyArray<PageEntry> {
    if (entries.length === 0 && number !== NEW_PAGE) this.#delete(number)
    return divide(entries, place.isLast ? "last" : "inner").map((part, i) => {
      const at = i === 0 && number !== NEW_PAGE ? number : this.#allocate()
      this.#pages.write(this.#id, at, encodePage(level, part))
      return [i === 0 && place.isFirst ? "" : (part[0]?.[0] ?? ""), String(at)]
    })
  }

  #read(number: number): Buffer {
    return number === NEW_PAGE ? EMPTY_LEAF : this.#pages.read(this.#id, number)
  }

  #allocate(): number {
    this.#pageCount++
    return ++this.#lastPage
  }

  #delete(number: number): void {
    this.#pageCount--
    this.#pages.write(this.#id, number, undefined)
  }
}
