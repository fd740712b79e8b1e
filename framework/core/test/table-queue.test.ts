import {
  asBuffer,
  decodeState,
  encodeState,
  flushed,
  SortedTree,
  Table,
  type TableRange,
  tableSlotOf,
} from "@lockstep/core"
import { describe, expect, it, vi } from "vitest"

type Queues = Table<[queue: number, place: number], string>

/** A table whose entries are all in pages. It counts the pages that are read. */
class StoredQueues {
  reads = 0
  table: Queues
  readonly #pages = new Map<number, Uint8Array | undefined>()

  constructor(queues: number, length: number) {
    this.table = new Table(
      Array.from({ length: queues * length }, (_, i) => [
        [i % queues, Math.floor(i / queues)],
        "".padEnd(500),
      ]),
    )
    const slot = tableSlotOf(this.table)!
    slot.contents = flushed(slot.contents, this, 2)
    slot.binding = this
  }

  read(_: number, page: number) {
    this.reads++
    return asBuffer(this.#pages.get(page)!)
  }

  write(_: number, page: number, bytes: Uint8Array | undefined): void {
    this.#pages.set(page, bytes)
  }

  charge(): undefined {}

  take(range: TableRange): number | undefined {
    const key = this.table.range({ ...range, limit: 1 }).next().value?.[0]
    if (key !== undefined) this.table.delete(key)
    return key?.[1]
  }

  reload(): void {
    this.table = decodeState(encodeState({ table: this.table }))["table"] as unknown as Queues
    tableSlotOf(this.table)!.binding = this
  }
}

const LENGTH = 300
const ascending = Array.from({ length: LENGTH }, (_, i) => i)

describe("a table that one call uses as a queue", () => {
  it.each<[string, queues: number, rangeOf: (queue: number) => TableRange]>([
    ["its first entry", 1, () => ({})],
    ["its last entry", 1, () => ({ reverse: true })],
    ["the first entries of three prefixes", 3, (queue) => ({ prefix: [queue] })],
    ["the last entries within bounds", 3, (queue) => ({ gt: [queue], lt: [queue + 1], reverse: true })],
  ])("reads a few pages to take %s, however many it has taken", (_, queues, rangeOf) => {
    const stored = new StoredQueues(queues, LENGTH)
    for (const place of rangeOf(0).reverse ? ascending.toReversed() : ascending)
      for (let queue = 0; queue < queues; queue++) {
        stored.reads = 0
        expect([stored.take(rangeOf(queue)), stored.reads < 10]).toEqual([place, true])
      }
    expect([stored.take({}), stored.table.size]).toEqual([undefined, 0])
  })

  it("joins deletions in any order, and still finds the entries that are set among them", () => {
    const stored = new StoredQueues(1, LENGTH)
    for (const i of ascending.slice(1)) stored.table.delete([0, (i * 7) % LENGTH])
    stored.table.set([0, 100], "again").set([0, 200.5], "new")
    stored.reads = 0
    expect(Array.from(stored.table, ([key]) => key[1])).toEqual([0, 100, 200.5])
    expect(stored.reads).toBeLessThan(5)
  })

  it("finds its deletions again after it has been encoded", () => {
    const stored = new StoredQueues(1, LENGTH)
    for (let i = 0; i < 200; i++) stored.take({})
    stored.reload()
    stored.table.delete([0, 200])
    expect(stored.take({})).toBe(201)
    stored.reads = 0
    expect([stored.take({}), stored.reads < 10]).toEqual([202, true])
  })

  it("passes over the deletions in its buffer by whole subtrees", () => {
    const stored = new StoredQueues(1, 3000)
    for (let i = 0; i < 2999; i++) stored.table.delete([0, i])
    using visits = vi.spyOn(SortedTree.prototype, "between")
    expect(stored.take({})).toBe(2999)
    expect(visits.mock.calls.length).toBeLessThan(5)
  })
})
