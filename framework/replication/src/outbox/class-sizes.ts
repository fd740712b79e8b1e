import { invariant } from "@lockstep/core"
import type { MessagingLimits } from "./settings.ts"

/** Bytes that count against a class. */
export type Charge = readonly [type: string, bytes: number]

/** The size of one kind of rows, in total and by class. Derived from the outbox's rows. */
export class ClassSizes {
  readonly #byClass = new Map<string, number>()
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  bytesOf(type: string): number {
    return this.#byClass.get(type) ?? 0
  }

  /** The classes whose size is not 0. */
  get classes(): ReadonlyArray<Charge> {
    return [...this.#byClass].filter(([, bytes]) => bytes > 0).toSorted(([a], [b]) => (a < b ? -1 : 1))
  }

  /** `bytes` is negative if rows have left. */
  add(type: string, bytes: number): void {
    const total = this.bytesOf(type) + bytes
    invariant(total >= 0, "no more bytes leave a class than have entered it")
    if (total === 0) this.#byClass.delete(type)
    else this.#byClass.set(type, total)
    this.#bytes += bytes
  }

  /** Whether the partition is at its limit, and the class is beyond its share. Other classes keep their room. */
  isOverflowing(type: string, limits: MessagingLimits): boolean {
    return this.#bytes >= limits.partitionBacklogBytes && this.bytesOf(type) >= classShareOf(limits)
  }
}

export function classShareOf({
  classBacklogBytes,
  partitionBacklogBytes,
}: Pick<MessagingLimits, "classBacklogBytes" | "partitionBacklogBytes">): number {
  return Math.min(classBacklogBytes, partitionBacklogBytes)
}
