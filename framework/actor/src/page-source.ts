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
    const page = this.find(key)
    if (page !== undefined) return page
    const actor = parsePageKey(key)
    return this.#fail(new Malformed(`a page of actor ${actor.type}(${JSON.stringify(actor.key)}) is missing`))
  }

  find(key: string): Uint8Array | undefined {
    try {
      const page = this.#find(key)
      return page === undefined || isDeletedRow(page) ? undefined : page
    } catch (error) {
      return this.#fail(error)
    }
  }

  /** Runs another read of the store, whose failure counts like that of a page. */
  reading<Result>(read: () => Result): Result {
    try {
      return read()
    } catch (error) {
      return this.#fail(error)
    }
  }

  #fail(error: unknown): never {
    if (!isStackOverflow(error)) this.failure ??= { error }
    throw error
  }
}
