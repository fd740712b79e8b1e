import { PAGE_TYPE } from "@lockstep/core"
import { ActorPages, type PageRows } from "./actor-pages.ts"
import { answersInTombstone, DELETED_ROW } from "./deletion.ts"
import type { ChangedPage, ExecutionRequest } from "./execution.ts"
import { PageSource } from "./page-source.ts"
import { actorRowId } from "./row-id.ts"

/** Collects the changes of one actor's pages at a primary. They are stored with the actor's row, or not at all. */
export class StagedPages implements PageRows {
  readonly #source: PageSource
  readonly #written = new Map<string, Uint8Array>()

  constructor(source: PageSource) {
    this.#source = source
  }

  get changes(): ReadonlyArray<ChangedPage> {
    return Array.from(this.#written, ([key, bytes]) => ({
      type: PAGE_TYPE,
      key,
      id: actorRowId(PAGE_TYPE, key),
      bytes,
    }))
  }

  read(key: string): Uint8Array {
    return this.#written.get(key) ?? this.#source.read(key)
  }

  write(key: string, bytes: Uint8Array | undefined): void {
    this.#written.set(key, bytes ?? DELETED_ROW)
  }
}

export function pageSourceOf(readRow: ExecutionRequest["readRow"]): PageSource {
  return new PageSource((key) => readRow?.(actorRowId(PAGE_TYPE, key)))
}

/** Returns the deletions of the pages that hold a tombstone's idempotency keys. Throws Malformed. */
export function pagesOfTombstone(
  { type, key, bytes }: Pick<ChangedPage, "type" | "key" | "bytes">,
  readRow: ExecutionRequest["readRow"],
): ReadonlyArray<ChangedPage> {
  const staged = new StagedPages(pageSourceOf(readRow))
  answersInTombstone(bytes).drop(new ActorPages(staged, type, key))
  return staged.changes
}
