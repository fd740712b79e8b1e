import type { ReplicaJournal, JournalWrite } from "./journal.ts"

/**
 * The journal of a replica without a `dataDir`. It acknowledges writes without storing them, so the data
 * exists only in the replica's memory.
 */
export class VolatileJournal implements ReplicaJournal {
  readonly first = undefined
  readonly writeMs = 0
  readonly damagedBelow = undefined
  readonly #onJournaled: (write: number) => void
  #last: number | undefined
  #closed = false

  constructor(onJournaled: (write: number) => void) {
    this.#onJournaled = onJournaled
  }

  *records(): Generator<Buffer, void> {}

  async *verify(): AsyncGenerator<never> {}

  write({ write }: JournalWrite): void {
    if (this.#last === undefined) setImmediate(() => this.#notifyJournaled())
    this.#last = write
  }

  copy(): void {}

  trim(): void {}

  async eraseBefore(): Promise<void> {}

  reset(): void {
    this.#last = undefined
  }

  async close(): Promise<void> {
    this.#closed = true
  }

  #notifyJournaled(): void {
    const last = this.#last
    this.#last = undefined
    if (last !== undefined && !this.#closed) this.#onJournaled(last)
  }
}
