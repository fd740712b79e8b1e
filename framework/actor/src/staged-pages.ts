import { PAGE_TYPE } from "@lockstep/core"
import type { PageRows } from "./actor-pages.ts"
import { DELETED_ROW, isDeletedRow } from "./deletion.ts"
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

  get size(): number {
    return this.#written.size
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

  find(key: string): Uint8Array | undefined {
    const page = this.#written.get(key) ?? this.#source.find(key)
    return page === undefined || isDeletedRow(page) ? undefined : page
  }

  write(key: string, bytes: Uint8Array | undefined): void {
    this.#written.set(key, bytes ?? DELETED_ROW)
  }
}

export function pageSourceOf(readRow: ExecutionRequest["readRow"]): PageSource {
  return new PageSource((key) => readRow?.(actorRowId(PAGE_TYPE, key)))
}
