import {
  asBuffer,
  ByteReader,
  ByteWriter,
  childrenOf,
  type DiscardedSubtrees,
  levelOf,
  PAGE_TYPE,
  pageKeyOf,
  parsePageKey,
} from "@lockstep/core"
import { ActorPages } from "./actor-pages.ts"
import { answersInTombstone, contentsOfTombstone, DELETED_ROW, tombstoneOf } from "./deletion.ts"
import type { ChangedPage, ExecutionRequest } from "./execution.ts"
import { pageSourceOf, StagedPages } from "./staged-pages.ts"

// One record could not delete a large tree within a primary's lease. So the primary only lists the roots of its subtrees,
// in a tombstone that takes the place of the tree's page 0 and has already expired. It deletes their pages in later records.

/** A record deletes about this many pages, and there is one for each tick. Checkpoints keep up with that. */
const SWEPT_PAGES_MAX = 200

/** The subtrees that one actor has discarded at a primary. */
export class DiscardedPages implements DiscardedSubtrees {
  readonly #rows: StagedPages
  readonly #actor: { readonly type: string; readonly key: string }

  constructor(rows: StagedPages, actor: { readonly type: string; readonly key: string }) {
    this.#rows = rows
    this.#actor = actor
  }

  lastPageOf(tree: number): number {
    return this.#listOf(tree).lastPage
  }

  add(tree: number, root: number, lastPage: number): void {
    const [listed, writer] = [this.#listOf(tree), new ByteWriter(64)]
    for (const number of [Math.max(lastPage, listed.lastPage), ...listed.roots, root]) writer.varint(number)
    this.#rows.write(pageKeyOf(this.#actor, tree, 0), tombstoneOf(0, writer.view()))
  }

  /** Deletes listed pages until the record is full, and the list with the last one. */
  sweep(tree: number): void {
    if (this.#listOf(tree).roots.every((root) => this.#sweep(tree, root)))
      this.#rows.write(pageKeyOf(this.#actor, tree, 0), undefined)
  }

  /** Returns true if the subtree is gone. A page goes after its children, so the rows alone show the progress. */
  #sweep(tree: number, number: number): boolean {
    if (this.#rows.size >= SWEPT_PAGES_MAX) return false
    const row = this.#rows.find(pageKeyOf(this.#actor, tree, number))
    if (row === undefined) return true
    const page = asBuffer(row)
    if (levelOf(page) > 1 && !childrenOf(page).every((child) => this.#sweep(tree, child))) return false
    for (const gone of levelOf(page) > 1 ? [number] : [...childrenOf(page), number])
      this.#rows.write(pageKeyOf(this.#actor, tree, gone), undefined)
    return true
  }

  #listOf(tree: number): { readonly lastPage: number; readonly roots: ReadonlyArray<number> } {
    const row = this.#rows.find(pageKeyOf(this.#actor, tree, 0))
    if (row === undefined) return { lastPage: 0, roots: [] }
    const reader = new ByteReader(contentsOfTombstone(row))
    const [lastPage, roots] = [reader.varint(), Array<number>()]
    while (reader.remaining > 0) roots.push(reader.varint())
    return { lastPage, roots }
  }
}

/** Returns one record's share of the changes that remove expired tombstones and their pages. Throws Malformed. */
export function sweepTombstones(
  tombstones: Iterable<ChangedPage>,
  readRow: ExecutionRequest["readRow"],
): ReadonlyArray<ChangedPage> {
  const [staged, actors] = [new StagedPages(pageSourceOf(readRow)), Array<ChangedPage>()]
  for (const { type, key, id, bytes } of tombstones) {
    if (staged.size >= SWEPT_PAGES_MAX) break
    if (type === PAGE_TYPE) {
      const page = parsePageKey(key)
      new DiscardedPages(staged, page).sweep(page.tree)
      continue
    }
    const pages = new ActorPages(staged, type, key)
    pages.discarded = new DiscardedPages(staged, { type, key })
    answersInTombstone(bytes).drop(pages)
    actors.push({ type, key, id, bytes: DELETED_ROW })
  }
  return staged.changes.concat(actors)
}
