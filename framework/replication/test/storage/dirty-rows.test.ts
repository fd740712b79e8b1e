import { DELETED_ROW } from "@lockstep/actor"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { DirtyRows } from "../../src/storage/dirty-rows.ts"

const IDS = ["a", "b", "c"]

type Step = "record" | "commit" | "take" | "persist" | "hide"

const step = fc.tuple(
  fc.constantFrom<Step>("record", "commit", "take", "persist", "hide"),
  fc.constantFrom(...IDS),
)

/** `DirtyRows` paired with a reference model that keeps every record. */
class Pair {
  readonly rows = new DirtyRows()
  readonly #records: Array<{ readonly id: string; readonly bytes: Uint8Array }> = []
  #committed = 0
  #taken = 0
  #persisted = 0
  /** The rows of the persisted checkpoint, by id. */
  readonly #shelf = new Map<string, Uint8Array>()
  /** Rows taken for a checkpoint but not yet persisted, by id. */
  readonly #onItsWay = new Map<string, Uint8Array>()

  record(id: string): void {
    const bytes = Uint8Array.of(this.#records.length)
    this.rows.setUncommitted(id, bytes, this.#records.push({ id, bytes }))
  }

  commit(): void {
    const record = this.#records[this.#committed]
    if (record !== undefined) this.rows.change(record.id, record.bytes, ++this.#committed)
  }

  take(): void {
    const changed = this.#records.slice(this.#taken, this.#committed).map(({ id }) => id)
    const before = this.rows.changed.map(({ id, bytes }) => [id, bytes])
    const rows = new Map(this.rows.take())
    expect([...rows]).toEqual(before)
    expect([...rows.keys()].toSorted()).toEqual([...new Set(changed)].toSorted())
    for (const [id, bytes] of rows) expect(bytes).toBe(this.#row(id, this.#committed))
    this.#taken = this.#committed
    for (const [id, bytes] of rows) if (bytes !== undefined) this.#onItsWay.set(id, bytes)
  }

  persist(): void {
    for (const [id, bytes] of this.#onItsWay) this.#shelf.set(id, bytes)
    this.#onItsWay.clear()
    for (const [id, bytes] of this.rows.release(this.#taken, Infinity).next().value)
      expect(this.#shelf.get(id)).toBe(bytes)
    this.#persisted = this.#taken
  }

  hide(): void {
    this.rows.discardUncommitted()
    this.#records.length = this.#committed
  }

  check(): void {
    for (const id of IDS) {
      const shelved = this.#shelf.get(id)
      expect(shelved).toBe(this.#row(id, this.#persisted))
      expect(this.rows.get(id, "committed") ?? shelved).toBe(this.#row(id, this.#committed))
      expect(this.rows.get(id, "all") ?? shelved).toBe(this.#row(id, this.#records.length))
    }
  }

  #row(id: string, upTo: number): Uint8Array | undefined {
    return this.#records.slice(0, upTo).findLast((record) => record.id === id)?.bytes
  }
}

describe("dirty rows", () => {
  it("match the records for any sequence of commits, checkpoints and rollbacks", async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
        const pair = new Pair()
        for (const [what, id] of steps) {
          pair[what](id)
          pair.check()
        }
      }),
    )
  })

  it("return the committed value that a change replaces", () => {
    const rows = new DirtyRows()
    rows.setUncommitted("a", Uint8Array.of(1), 1)
    expect(rows.change("a", Uint8Array.of(1), 1)).toBeUndefined()
    expect(rows.change("a", Uint8Array.of(2), 2)).toEqual(Uint8Array.of(1))
    expect(rows.change("a", undefined, 3)).toEqual(Uint8Array.of(2))
    expect(rows.get("a", "all")).toBe(DELETED_ROW)
    expect(rows.changed).toMatchObject([{ id: "a", bytes: DELETED_ROW }])
  })
})
