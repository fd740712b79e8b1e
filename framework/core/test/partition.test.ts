import { partitionOf, Ownership, Partition, partitioningInRefusal } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { text } from "./text.ts"

const actor = fc.record({ type: fc.string(), key: text })

describe("the partition of an actor", () => {
  it.for([
    ["bank/Account", "alice", [0, 1, 2, 50, 402]],
    ["bank/Account", "bob", [1, 1, 7, 63, 951]],
    ["Counter", "k0", [1, 0, 5, 61, 445]],
    ["Counter", "ключ", [1, 0, 3, 27, 243]],
    ["a", "\0b", [1, 1, 5, 29, 645]],
  ] as const)("matches golden values, because a change would strand actors: %s %j", ([type, key, known]) => {
    expect([2, 3, 8, 64, 1000].map((partitions) => partitionOf({ type, key }, { partitions }))).toEqual(known)
  })

  it("is in range, and is 0 if there is one partition", async () => {
    const law = fc.property(actor, fc.integer({ min: 1, max: 2 ** 20 }), (one, partitions) => {
      const partition = partitionOf(one, { partitions })
      expect(Number.isInteger(partition) && partition >= 0 && partition < partitions).toBe(true)
      expect(partitionOf(one, { partitions: 1 })).toBe(0)
    })
    await fc.assert(law)
  })

  it("depends on both the type and the key", () => {
    const all = ["a", "b"].flatMap((type) =>
      ["a", "b"].map((key) => partitionOf({ type, key }, { partitions: 2 ** 20 })),
    )
    expect(new Set(all).size).toBe(4)
  })

  it.for([2, 3, 16])("is uniform for sequential keys over %i partitions", (partitions) => {
    const actors = 20_000
    const sizes = Array.from({ length: partitions }, () => 0)
    for (let i = 0; i < actors; i++) {
      const partition = partitionOf({ type: "bank/Account", key: `user-${i}` }, { partitions })
      sizes[partition] = (sizes[partition] ?? 0) + 1
    }
    // Five standard deviations of a uniform distribution. The keys are fixed, so the test is deterministic.
    const fair = actors / partitions
    for (const size of sizes) expect(Math.abs(size - fair)).toBeLessThan(5 * Math.sqrt(fair))
  })

  it.for([0, NaN])("cannot be computed for %d partitions", (partitions) => {
    expect(() => partitionOf({ type: "a", key: "b" }, { partitions })).toThrow()
  })
})

describe("placement tags", () => {
  const tagged = { partitions: 256, tags: true }

  it("decide alone, in every class, and have a golden value", async () => {
    const law = fc.property(actor, ({ type, key }) => {
      expect(partitionOf({ type, key: `{ada}${key}` }, tagged)).toBe(13)
    })
    await fc.assert(law)
  })

  it.for(["ada", "{}ada", "{}{ada}", "{ada", "a{da}"])("leave the key %s where it is without them", (key) => {
    expect(partitionOf({ type: "A", key }, tagged)).toBe(partitionOf({ type: "A", key }, { partitions: 256 }))
  })

  it("make a partition state its partitioning when it refuses a foreign actor", () => {
    const ownership = Ownership.of(Partition(0), tagged)
    expect(ownership?.movedDetail).toBe("256 tags")
    expect(["256 tags", "257", "0", ""].map(partitioningInRefusal)).toEqual([
      tagged,
      undefined,
      undefined,
      undefined,
    ])
    expect(Ownership.of(Partition(0), { partitions: 256 })).toBeUndefined()
  })
})
