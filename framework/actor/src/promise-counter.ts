import v8 from "node:v8" // Deno lacks the named export `promiseHooks`, which callers do not need

/** Counts the promises that are created while `isCounted` returns true. */
export class PromiseCounter {
  created = 0
  /** Those that continue another promise, as after `await` or `.then`. */
  chained = 0
  isWatching = false
  readonly #isCounted: () => boolean
  #stop: Function | undefined

  constructor(isCounted: () => boolean) {
    this.#isCounted = isCounted
  }

  /** Counts until the running synchronous code has ended. A batch thus installs one hook, and other code pays nothing. */
  watch(): void {
    void Promise.resolve().then(this.#end)
    this.#stop = v8.promiseHooks.onInit(this.#count)
    this.isWatching = true
  }

  readonly #count = (_: Promise<unknown>, parent: Promise<unknown> | undefined): void => {
    if (!this.#isCounted()) return
    this.created++
    if (parent !== undefined) this.chained++
  }

  readonly #end = (): void => {
    this.#stop?.()
    this.isWatching = false
  }
}
