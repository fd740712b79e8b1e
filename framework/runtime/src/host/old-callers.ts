import { callerNameOfClientId, clientReads } from "@lockstep/core"

const REMEMBERED_MS = 5 * 60_000
const CALLERS_MAX = 64

/** Remembers the recent callers whose version of Lockstep cannot follow a split. */
export class OldCallers {
  /** The time of the last reply to each. */
  readonly #seenMs = new Map<string, number>()

  /** The callers' names. A client without one is listed by its id. */
  get names(): ReadonlyArray<string> {
    for (const [name, atMs] of this.#seenMs)
      if (performance.now() > atMs + REMEMBERED_MS) this.#seenMs.delete(name)
    return [...this.#seenMs.keys()].toSorted()
  }

  /** Call it for each reply. */
  note(client: string): void {
    if (clientReads(client, "Moved")) return
    const name = callerNameOfClientId(client) ?? client.replace(/[-_]\w{1,4}$/, "")
    if (this.#seenMs.has(name) || this.#seenMs.size < CALLERS_MAX || this.names.length < CALLERS_MAX)
      this.#seenMs.set(name, performance.now())
  }
}
