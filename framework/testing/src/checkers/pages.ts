import {
  actorRowId,
  answersIn,
  isDeletedRow,
  isTombstone,
  parseActorRowId,
  rowContentsOf,
  sweepTombstones,
} from "@lockstep/actor"
import {
  asBuffer,
  dropTree,
  findInTree,
  PAGE_TYPE,
  pageKeyOf,
  type PageWriter,
  parsePageKey,
  partitionOf,
  tablesIn,
} from "@lockstep/core"
import { decodeSplitState, SPLIT_ROW_ID } from "@lockstep/replication"

type Rows = ReadonlyMap<string, Uint8Array>
type ActorName = { readonly type: string; readonly key: string }

export interface PagedPartition {
  readonly index: number
  /** The names of the hosted classes. */
  readonly types: ReadonlySet<string>
}

/**
 * Returns the faults of a checkpoint's pages. Exactly one table or archive of idempotency keys must lead to each page,
 * and no page may keep an entry that its table has replaced or deleted.
 */
export function checkPages(stored: Rows, partition: PagedPartition): ReadonlyArray<string> {
  const rows = withoutDiscardedPages(stored)
  const isWhole = unprunedActorsOf(rows, partition.index)
  const faults: Array<string> = []
  const [unreached, actors] = [new Set<string>(), new Map<ActorName, Uint8Array>()]
  for (const [id, bytes] of rows) {
    const row = parseActorRowId(id)
    if (row?.type === PAGE_TYPE && isWhole(parsePageKey(row.key))) unreached.add(id)
    else if (row !== undefined && partition.types.has(row.type) && isWhole(row)) actors.set(row, bytes)
  }
  for (const [actor, bytes] of actors) {
    // Deleting a tree visits each of its pages once.
    const pages: PageWriter = {
      read(tree, page) {
        const found = rows.get(pageRowIdOf(actor, tree, page))
        if (found === undefined) throw new Error(`page ${tree}.${page} is missing`)
        return asBuffer(found)
      },
      write(tree, page) {
        if (!unreached.delete(pageRowIdOf(actor, tree, page)))
          throw new Error(`page ${tree}.${page} is missing, or is reached twice`)
      },
    }
    try {
      answersIn(bytes)?.drop(pages)
      const row = rowContentsOf(bytes)
      for (const [name, { contents }] of tablesIn("fields" in row ? row.fields : {})) {
        const { tree, buffer } = contents
        if (tree === undefined) continue
        if (buffer.all.some(([key]) => findInTree(tree, pages, key).value !== undefined))
          throw new Error(`a page of ${name} keeps an entry that was replaced or deleted`)
        dropTree(tree, pages)
      }
    } catch (error) {
      faults.push(`${actor.type}(${actor.key}): ${String(error)}`)
    }
  }
  return faults.concat(Array.from(unreached, (id) => `nothing leads to ${JSON.stringify(id)}`))
}

export function pageRowIdOf(actor: ActorName, tree: number, page: number): string {
  return actorRowId(PAGE_TYPE, pageKeyOf(actor, tree, page))
}

/** Returns the rows as a primary's sweep will leave them. */
function withoutDiscardedPages(rows: Rows): Rows {
  const lists = [...rows].flatMap(([id, bytes]) => {
    const row = isTombstone(bytes) ? parseActorRowId(id) : undefined
    return row?.type === PAGE_TYPE ? { type: row.type, key: row.key, id, bytes } : []
  })
  if (lists.length === 0) return rows
  const swept = new Map(rows)
  for (const { id, bytes } of sweepTombstones(lists, (page) => rows.get(page)))
    if (isDeletedRow(bytes)) swept.delete(id)
  return withoutDiscardedPages(swept)
}

/** A parent deletes its children's rows bucket by bucket, which separates their actors from their pages. */
function unprunedActorsOf(rows: Rows, partition: number): (actor: ActorName) => boolean {
  const row = rows.get(SPLIT_ROW_ID)
  const phase = row && decodeSplitState(row).phase
  if (phase?._tag !== "Divided" || phase.prunedSteps === 0) return () => true
  const { to: partitions, tags } = phase.attempt
  return (actor) => partitionOf(actor, { partitions, tags }) === partition
}
