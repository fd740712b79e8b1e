import { isStackOverflow, Malformed, parsePageKey } from "@lockstep/core"
import type { PageRows } from "./actor-pages.ts"
import { isDeletedRow } from "./deletion.ts"

/** Reads pages below user code, and remembers a failure, which that code may catch. No outcome counts after one. */
export class PageSource implements Pick<PageRows, "read"> {
  failure: { readonly error: unknown } | undefined
  readonly #find: (key: string) => Uint8Array | undefined

  constructor(find: (key: string) => Uint8Array | undefined) {
    this.#find = find
  }

  read(key: string): Uint8Array {
    try {
      const page = this.#find(key)
      if (page !== undefined && !isDeletedRow(page)) return page
      const actor = parsePageKey(key)
      throw new Malformed(`a page of actor ${actor.type}(${JSON.stringify(actor.key)}) is missing`)
    } catch (error) {
      if (!isStackOverflow(error)) this.failure ??= { error }
      throw error
    }
  }
}
