import fc from "fast-check"
import { beforeEach, describe, expect, it } from "vitest"
import { ResidentActor } from "../src/resident-actor.ts"
import { RESIDENT_OVERHEAD_BYTES, EvictionQueue } from "../src/eviction-queue.ts"

const actors = new Map<string, ResidentActor>()

/** Returns the same instance for the same key. */
function actor(key: string): ResidentActor {
  let found = actors.get(key)
  if (found === undefined) actors.set(key, (found = new ResidentActor(actors, key, {})))
  return found
}

beforeEach(() => actors.clear())

/** Evicts, and returns the evicted keys in order. */
function leaving(residents: EvictionQueue, seq: number, stays: ReadonlyArray<string> = []): Array<string> {
  const left: Array<string> = []
  residents.evict(seq, ({ key }) => {
    if (stays.includes(key)) return false
    left.push(key)
    return true
  })
  return left
}

describe("the eviction queue", () => {
  it("evicts actors over the byte limit, oldest checkpoint first", () => {
    const residents = new EvictionQueue(2 * (1000 + RESIDENT_OVERHEAD_BYTES))
    for (const [seq, key] of ["a", "b", "c", "d"].entries())
      residents.recordCheckpointed(actor(key), 1000, seq)
    expect(leaving(residents, 9)).toEqual(["a", "b"])
    expect(leaving(residents, 9)).toEqual([])
  })

  it("keeps an actor until its checkpoint is on disk", () => {
    const residents = new EvictionQueue(0)
    residents.recordCheckpointed(actor("a"), 1, 3)
    residents.recordCheckpointed(actor("b"), 1, 5)
    expect(leaving(residents, 4)).toEqual(["a"])
    expect(leaving(residents, 5)).toEqual(["b"])
  })

  it("orders an actor by its latest checkpoint", () => {
    const residents = new EvictionQueue(0)
    residents.recordCheckpointed(actor("a"), 1, 1)
    residents.recordCheckpointed(actor("b"), 1, 1)
    residents.recordCheckpointed(actor("a"), 1, 2)
    expect(leaving(residents, 1)).toEqual(["b"])
  })

  it("skips actors that are in use and evicts the others", () => {
    const residents = new EvictionQueue(0)
    for (const key of ["a", "b", "c"]) residents.recordCheckpointed(actor(key), 1, 1)
    expect(leaving(residents, 1, ["a", "c"])).toEqual(["b"])
    expect(leaving(residents, 1)).toEqual(["a", "c"])
  })

  it("stays within the byte limit once all checkpoints are on disk", () => {
    const kept = fc.array(fc.tuple(fc.constantFrom("a", "b", "c", "d", "e", "f"), fc.nat(2000)), {
      maxLength: 40,
    })
    fc.assert(
      fc.property(kept, fc.nat(8000), (rows, bytesMax) => {
        actors.clear()
        const residents = new EvictionQueue(bytesMax)
        for (const [seq, [key, bytes]] of rows.entries()) residents.recordCheckpointed(actor(key), bytes, seq)
        const left = new Set(leaving(residents, rows.length))
        const sizes = new Map(rows)
        const there = [...sizes].filter(([key]) => !left.has(key))
        expect(
          there.reduce((sum, [, bytes]) => sum + bytes + RESIDENT_OVERHEAD_BYTES, 0),
        ).toBeLessThanOrEqual(bytesMax)
      }),
    )
  })
})
