/** A binary heap. */
export class MinHeap<Item> {
  readonly #isBefore: (a: Item, b: Item) => boolean
  readonly #items: Array<Item> = []

  constructor(isBefore: (a: Item, b: Item) => boolean) {
    this.#isBefore = isBefore
  }

  get size(): number {
    return this.#items.length
  }

  get first(): Item | undefined {
    return this.#items[0]
  }

  push(item: Item): void {
    let index = this.#items.length
    while (index > 0) {
      const parent = (index - 1) >> 1
      if (!this.#isBefore(item, this.#at(parent))) break
      this.#items[index] = this.#at(parent)
      index = parent
    }
    this.#items[index] = item
  }

  removeFirst(): void {
    const item = this.#items.pop()
    const { length } = this.#items
    if (item === undefined || length === 0) return
    let index = 0
    for (let child = 1; child < length; child = 2 * index + 1) {
      if (child + 1 < length && this.#isBefore(this.#at(child + 1), this.#at(child))) child++
      if (!this.#isBefore(this.#at(child), item)) break
      this.#items[index] = this.#at(child)
      index = child
    }
    this.#items[index] = item
  }

  /** Removes the items that fail the test. */
  retain(isKept: (item: Item) => boolean): void {
    for (const item of this.#items.splice(0)) if (isKept(item)) this.push(item)
  }

  #at(index: number): Item {
    return this.#items[index] as Item // callers stay in bounds
  }
}
