/**
 * A small array-backed map from numbers to values, for in-flight items that leave in roughly insertion order.
 *
 * A Map would work, but V8 keeps reallocating the table of a Map with churn, and each old table points to the
 * next one and to its entries. Once a table is promoted to the old generation, it keeps all later tables and
 * their calls alive until a full collection. That cost almost a third of a client's CPU time with 4,096 open
 * calls. An array holds no references to removed items.
 */
export class FifoMap<Value> {
  readonly #numbers: Array<number> = []
  readonly #values: Array<Value> = []

  get size(): number {
    return this.#numbers.length
  }

  get(number: number): Value | undefined {
    const at = this.#numbers.indexOf(number)
    return at === -1 ? undefined : this.#values[at]
  }

  set(number: number, value: Value): void {
    const at = this.#numbers.indexOf(number)
    if (at !== -1) this.#values[at] = value
    else {
      this.#numbers.push(number)
      this.#values.push(value)
    }
  }

  /** Removes the entry. Returns whether it existed. */
  delete(number: number): boolean {
    const at = this.#numbers.indexOf(number)
    if (at === -1) return false
    this.#numbers.splice(at, 1)
    this.#values.splice(at, 1)
    return true
  }

  /** Removes and returns the oldest value. */
  shift(): Value | undefined {
    this.#numbers.shift()
    return this.#values.shift()
  }

  clear(): void {
    this.#numbers.length = 0
    this.#values.length = 0
  }

  /** Returns a snapshot of the keys, so the map may change during iteration. */
  keys(): ReadonlyArray<number> {
    return [...this.#numbers]
  }

  /** Returns a snapshot of the values. */
  values(): ReadonlyArray<Value> {
    return [...this.#values]
  }
}
