import * as fc from "fast-check"
import { beforeEach, describe, expect, it } from "vitest"
import { ResidentActor } from "../src/resident-actor.ts"
import { IN_MEMORY_ACTOR_OVERHEAD_BYTES, EvictionQueue } from "../src/eviction-queue.ts"

const actors = new Map<string, ResidentActor>()

/** Returns the same instance for the same key. */
function actor(key: string): ResidentActor {
  let found = actors.get(key)
  if (found === undefined) actors.set(key, (found = new ResidentActor(actors, key, {})))
  return found
}

beforeEach(() => actors.clear())

/** Evicts, and returns the evicted keys in order. */
function leaving(queue: EvictionQueue, seq: number, stays: ReadonlyArray<string> = []): Array<string> {
  const left: Array<string> = []
  queue.evict(seq, "enough", ({ key }) => {
    if (stays.includes(key)) return false
    left.push(key)
    return true
  })
  return left
}

describe("the eviction queue", () => {
  it("evicts actors over the byte limit, oldest checkpoint first", () => {
    const queue = new EvictionQueue(2 * (1000 + IN_MEMORY_ACTOR_OVERHEAD_BYTES))
    for (const [seq, key] of ["a", "b", "c", "d"].entries()) queue.recordCheckpointed(actor(key), 1000, seq)
    expect(leaving(queue, 9)).toEqual(["a", "b"])
    expect(leaving(queue, 9)).toEqual([])
  })

  it("evicts half of the actors while memory is low, whatever the limit", () => {
    const queue = new EvictionQueue(Infinity)
    for (const key of ["a", "b", "c", "d"]) queue.recordCheckpointed(actor(key), 1, 1)
    const left: Array<string> = []
    queue.evict(1, "low", ({ key }) => left.push(key) > 0)
    expect(left).toEqual(["a", "b"])
  })

  it("keeps an actor until its checkpoint is on disk", () => {
    const queue = new EvictionQueue(0)
    queue.recordCheckpointed(actor("a"), 1, 3)
    queue.recordCheckpointed(actor("b"), 1, 5)
    expect(leaving(queue, 4)).toEqual(["a"])
    expect(leaving(queue, 5)).toEqual(["b"])
  })

  it("orders an actor by its latest checkpoint", () => {
    const queue = new EvictionQueue(0)
    queue.recordCheckpointed(actor("a"), 1, 1)
    queue.recordCheckpointed(actor("b"), 1, 1)
    queue.recordCheckpointed(actor("a"), 1, 2)
    expect(leaving(queue, 1)).toEqual(["b"])
  })

  it("skips actors that are in use and evicts the others", () => {
    const queue = new EvictionQueue(0)
    for (const key of ["a", "b", "c"]) queue.recordCheckpointed(actor(key), 1, 1)
    expect(leaving(queue, 1, ["a", "c"])).toEqual(["b"])
    expect(leaving(queue, 1)).toEqual(["a", "c"])
  })

  it("stays within the byte limit once all checkpoints are on disk", async () => {
    const rowBytes = fc.integer({ min: 1, max: 2000 }) // 0 marks a deleted actor
    const kept = fc.array(fc.tuple(fc.constantFrom("a", "b", "c", "d", "e", "f"), rowBytes), {
      maxLength: 40,
    })
    await fc.assert(
      fc.property(kept, fc.nat(8000), (rows, bytesMax) => {
        actors.clear()
        const queue = new EvictionQueue(bytesMax)
        for (const [seq, [key, bytes]] of rows.entries()) queue.recordCheckpointed(actor(key), bytes, seq)
        const left = new Set(leaving(queue, rows.length))
        const sizes = new Map(rows)
        const there = [...sizes].filter(([key]) => !left.has(key))
        expect(
          there.reduce((sum, [, bytes]) => sum + bytes + IN_MEMORY_ACTOR_OVERHEAD_BYTES, 0),
        ).toBeLessThanOrEqual(bytesMax)
      }),
    )
  })
})
