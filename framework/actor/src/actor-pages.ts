import {
  asBuffer,
  type DiscardedSubtrees,
  dropTree,
  flushed,
  isFlushDue,
  isSameTree,
  PAGE_BYTES,
  pageKeyOf,
  type PageTree,
  type PageWriter,
  type TableBinding,
  tablesIn,
  tableSlotOf,
  Unsupported,
} from "@lockstep/core"

// Replicas vote on the texts and limits in this file. Change them only with `SEMANTICS_VERSION`.

/** The rows of a partition's pages, by their keys. */
export interface PageRows {
  /** Throws if the page is missing or damaged. */
  read(key: string): Uint8Array
  /** Undefined deletes the page. */
  write(key: string, bytes: Uint8Array | undefined): void
}

/** The trees with lower ids hold idempotency keys. */
export const FIRST_TABLE_ID = 2
const CALL_BYTES_MAX = 16 * 1024 * 1024
const CALL_PAGES_MAX = 8192

/**
 * The pages of one actor, for one call or batch. They change only between calls, so whatever restores the actor's fields
 * also restores its tables. See docs/internals/decisions/0046-a-table-is-a-value.md.
 */
export class ActorPages implements TableBinding, PageWriter {
  /** The trees of the actor's tables, as they are stored. */
  trees: ReadonlyArray<PageTree>
  /** The size of the pages that have been written, and an estimate of those that settling will write. */
  bytes = 0
  isClosed = false
  discarded: DiscardedSubtrees | undefined
  #rows: PageRows
  readonly #actor: { readonly type: string; readonly key: string }
  readonly #shared: WriteBudget | undefined
  #budget: WriteBudget | undefined

  /** The calls of a transaction have one `shared` budget. */
  constructor(
    rows: PageRows,
    type: string,
    key: string,
    trees: ReadonlyArray<PageTree> = NO_TREES,
    shared?: WriteBudget,
  ) {
    this.#shared = shared
    this.#rows = rows
    this.#actor = { type, key }
    this.trees = trees
  }

  /** Lets the tables of an instance read these pages, for a call that begins. */
  bind(actor: object): void {
    for (const [, table] of tablesIn(actor)) table.binding = this
    this.#budget = this.#shared
  }

  /**
   * Stops the tables and iterators that user code has kept, because later calls change the pages under them. A cached
   * actor still refers to this object, which therefore lets go of all that the batch has written.
   */
  close(): void {
    this.isClosed = true
    this.#rows = CLOSED_ROWS
    this.discarded = this.#budget = undefined
  }

  read(tree: number, page: number): Buffer {
    return asBuffer(this.#rows.read(pageKeyOf(this.#actor, tree, page)))
  }

  write(tree: number, page: number, bytes: Buffer | undefined): void {
    this.bytes += bytes?.length ?? 0
    this.#rows.write(pageKeyOf(this.#actor, tree, page), bytes)
  }

  charge(bytes: number, tree: number | undefined, leaf: number | undefined): string | undefined {
    const remedy = "divide the work among several commands"
    const budget = (this.#budget ??= new WriteBudget())
    if (budget.bytes + bytes > CALL_BYTES_MAX)
      return `one call can write ${CALL_BYTES_MAX} bytes to its tables: ${remedy}`
    if (leaf !== undefined) {
      const [leaves, name] = [(budget.leaves ??= new Set()), pageKeyOf(this.#actor, tree ?? 0, leaf)]
      if (!leaves.has(name)) {
        if (leaves.size >= CALL_PAGES_MAX)
          return `one call can change ${CALL_PAGES_MAX} pages of its tables: ${remedy}`
        leaves.add(name)
        this.bytes += PAGE_BYTES
      }
    }
    budget.bytes += bytes
    this.bytes += bytes
    return undefined
  }

  /** Deletes the trees that no field holds any more, and flushes the buffers that are due. Returns true if it did either. */
  settle(actor: object | undefined): boolean {
    const tables = actor === undefined ? [] : tablesIn(actor).map(([, table]) => table)
    for (const table of tables) table.binding = this // a call may have created it
    const isHeld = (id: number): boolean => tables.some(({ contents }) => contents.tree?.id === id)
    const lost = this.trees.filter(({ id }) => !isHeld(id))
    const due = tables.filter(({ contents }) => isFlushDue(contents))
    if (lost.length + due.length === 0) return false
    for (const tree of lost) dropTree(tree, this)
    for (const table of due) {
      let freeId = FIRST_TABLE_ID
      while (isHeld(freeId)) freeId++
      table.contents = flushed(table.contents, this, freeId)
    }
    this.trees = tables.flatMap(({ contents }) => contents.tree ?? [])
    return true
  }
}

function refuseClosed(): never {
  throw new TypeError("a table can be used only during a call of its actor")
}

const CLOSED_ROWS: PageRows = { read: refuseClosed, write: refuseClosed }

/** The writes to tables that count towards the limits of one call. */
export class WriteBudget {
  bytes = 0
  leaves: Set<string> | undefined = undefined
}

export const NO_TREES: ReadonlyArray<PageTree> = []

export function treesOf(fields: object): ReadonlyArray<PageTree> {
  return tablesIn(fields).flatMap(([, { contents }]) => contents.tree ?? [])
}

/** Finds a field that the constructor makes a table, and that holds something else. A deep copy of a table is `{}`. */
export function findLostTable(fields: object, names: ReadonlyArray<string>): Unsupported | undefined {
  const name = names.find(
    (one) => tableSlotOf(Object.getOwnPropertyDescriptor(fields, one)?.value) === undefined,
  )
  if (name === undefined) return undefined
  return new Unsupported(
    `state.${name}`,
    "must stay a Table: clear() empties one, and structuredClone() or JSON cannot copy one",
  )
}

/** Finds a table that shares its entries with another field, or whose pages are not among the actor's `trees`. */
export function findStrayTable(fields: object, trees: ReadonlyArray<PageTree>): Unsupported | undefined {
  const tables = tablesIn(fields)
  for (const [i, [name, table]] of tables.entries()) {
    const { tree } = table.contents
    if (tables.findIndex(([, other]) => other === table || (tree && other.contents.tree?.id === tree.id)) < i)
      return new Unsupported(`state.${name}`, "is a Table that another field holds too: create one for each")
    if (tree !== undefined && !trees.some((own) => isSameTree(own, tree)))
      return new Unsupported(
        `state.${name}`,
        "is a Table of another actor or of an earlier call: copy its entries in a call of its own actor",
      )
  }
  return undefined
}
