/**
 * A small array-backed map from numbers to values. Meant for in-flight items that are removed in roughly
 * insertion order.
 *
 * A built-in Map would retain too much memory. When entries are added and removed constantly, V8 keeps
 * reallocating the Map's hash table. Each discarded table still points to its entries and to the next table.
 * Once one table reaches the old generation, all later tables and their entries stay alive until a full
 * garbage collection. With 4,096 calls in flight, this cost almost a third of a client's CPU time. An array
 * holds no references to removed items.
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

  /** Returns a copy of the keys, so that the caller can modify the map while iterating over them. */
  keys(): ReadonlyArray<number> {
    return [...this.#numbers]
  }

  /** Returns a snapshot of the values. */
  values(): ReadonlyArray<Value> {
    return [...this.#values]
  }
}
