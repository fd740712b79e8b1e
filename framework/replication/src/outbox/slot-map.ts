/**
 * A map for keys that are deleted and set again many times. A large `Map` keeps each deleted entry in its hash
 * chain until it is rehashed, so such a key makes every lookup slower. This map keeps the slot for a while instead.
 */
export class SlotMap<Value extends object | string> {
  readonly #slots = new Map<string, Value | undefined>()
  /** The number of deletions since empty slots were last removed. */
  #deletions = 0

  get(key: string): Value | undefined {
    return this.#slots.get(key)
  }

  set(key: string, value: Value): void {
    this.#slots.set(key, value)
  }

  delete(key: string): void {
    this.#slots.set(key, undefined)
    if (++this.#deletions < this.#slots.size / 2 + DELETIONS_MIN) return
    this.#deletions = 0
    for (const [each, value] of this.#slots) if (value === undefined) this.#slots.delete(each)
  }
}

const DELETIONS_MIN = 64
