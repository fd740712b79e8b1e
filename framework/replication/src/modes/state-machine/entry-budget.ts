import { budgetsEntries, EARLIER_BATCH_PAGE_BYTES_MAX } from "./earlier/rules.ts"

// Replicas vote on the commands that this file postpones. Change its limits only with `SEMANTICS_VERSION`.

/** An entry starts no further call once it has changed this many bytes of actors, pages, messages, timers and events. */
const ENTRY_BYTES_MAX = 16 * 1024 * 1024

/** The kinds of work in an entry, in the order in which they execute. */
export type EntryStage = "timers" | "commands" | "messages"

/** Counters that only grow, and on whose growth all replicas agree. */
interface WorkCounters {
  readonly actors: { readonly changedBytes: number; readonly pages: { readonly writtenBytes: number } }
  readonly messaging: { readonly outbox: { readonly sentBytes: number } } | undefined
}

/**
 * Limits the work of one log entry, so that its changes fit into memory and other entries get their turns. Postponed
 * commands are sent again by their client, and messages stay in the inbox.
 */
export class EntryBudget {
  readonly #counters: WorkCounters
  #isShared = true
  #startBytes = 0

  constructor(counters: WorkCounters) {
    this.#counters = counters
  }

  beginEntry(semantics: number): void {
    const { actors, messaging } = this.#counters
    this.#isShared = budgetsEntries(semantics)
    this.#startBytes = actors.changedBytes + actors.pages.writtenBytes + (messaging?.outbox.sentBytes ?? 0)
  }

  /**
   * Whether a stage that has executed `count` calls may start another. Each stage may execute one call, so that none
   * starves, and the timers leave half of the budget to the callers.
   * The sum is inlined, because this method runs before every call.
   */
  allows(stage: EntryStage, count: number): boolean {
    if (!this.#isShared) return stage !== "commands" || this.#allowsEarlierCommand(count)
    const { actors, messaging } = this.#counters
    const bytes = actors.changedBytes + actors.pages.writtenBytes + (messaging?.outbox.sentBytes ?? 0)
    return (
      count === 0 || bytes - this.#startBytes < (stage === "timers" ? ENTRY_BYTES_MAX / 2 : ENTRY_BYTES_MAX)
    )
  }

  #allowsEarlierCommand(count: number): boolean {
    const bytes = this.#counters.actors.pages.writtenBytes
    if (count === 0) this.#startBytes = bytes
    return bytes - this.#startBytes < EARLIER_BATCH_PAGE_BYTES_MAX
  }
}
