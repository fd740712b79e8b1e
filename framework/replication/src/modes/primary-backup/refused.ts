/** Refusals that are remembered. */
const REFUSED_MAX = 4096

/** Why nothing of a batch was begun. */
export interface NotBegun {
  readonly reason: "NotEnoughReplicas" | "Overloaded"
  readonly detail: string
}

export const BUSY: NotBegun = { reason: "Overloaded", detail: "the primary has too much to do" }
export const BEHIND_OTHERS: NotBegun = {
  reason: "Overloaded",
  detail: "other calls on the same actor took until the caller's deadline",
}
export const HEARD_LATE: NotBegun = {
  reason: "Overloaded",
  detail: "the primary had not begun it at its caller's deadline",
}
export const TOO_LONG: NotBegun = {
  reason: "Overloaded",
  detail: "the query takes longer than its caller waits for it",
}
export const REFUSED_BEFORE: NotBegun = {
  reason: "Overloaded",
  detail: "the primary has refused this batch before",
}

/** Batches that were refused, the last ones: a copy of one that comes late is refused as well. */
export class Refused {
  readonly #keys = new Set<string>()

  has(key: string): boolean {
    return this.#keys.has(key)
  }

  add(key: string): void {
    this.#keys.add(key)
    if (this.#keys.size <= REFUSED_MAX) return
    for (const oldest of this.#keys) {
      this.#keys.delete(oldest)
      return
    }
  }
}
