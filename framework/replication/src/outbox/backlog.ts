import { invariant } from "@lockstep/core"
import type { RowObserver } from "./row-store.ts"

/** Bytes that count towards the backlog of a class. */
export type Charge = readonly [type: string, bytes: number]

/** The size of the messages that a partition holds but has not finished with. Derived from the outbox's rows. */
export class Backlog {
  readonly #byClass = new Map<string, number>()
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  bytesOf(type: string): number {
    return this.#byClass.get(type) ?? 0
  }

  /** The classes that have a backlog. */
  get classes(): ReadonlyArray<Charge> {
    return [...this.#byClass].toSorted(([a], [b]) => (a < b ? -1 : 1))
  }

  /** Adds to the backlog of a class. `bytes` is negative if messages have left. */
  add(type: string, bytes: number): void {
    const total = this.bytesOf(type) + bytes
    invariant(total >= 0, "no more bytes leave a backlog than have entered it")
    if (total === 0) this.#byClass.delete(type)
    else this.#byClass.set(type, total)
    this.#bytes += bytes
  }

  /** Returns an observer that counts the rows of a table. */
  counting<Value>(chargesOf: (value: Value) => ReadonlyArray<Charge>): RowObserver<Value> {
    return {
      added: (value) => chargesOf(value).forEach(([type, bytes]) => this.add(type, bytes)),
      removed: (value) => chargesOf(value).forEach(([type, bytes]) => this.add(type, -bytes)),
    }
  }
}
