import { PackedMap } from "@lockstep/core"
import * as fc from "fast-check"
import { expect, it } from "vitest"
import { runs } from "./runs.ts"

const key = fc.string({ unit: fc.constantFrom("a", "\0", "þ", "ÿ", "😀"), maxLength: 2 })
const value = fc.oneof(fc.constantFrom(0, 254, 255, Number.MAX_SAFE_INTEGER), fc.maxSafeNat())
const changes = fc.array(fc.tuple(key, fc.option(value, { freq: 3 }), value), { maxLength: 80, size: "max" })

it("behaves like a Map, also for keys that contain each other", async () => {
  const law = fc.property(changes, (given) => {
    const [packed, model] = [new PackedMap(), new Map<string, number>()]
    for (const [one, next, valueMax] of given) {
      expect(packed.get(one)).toBe(model.get(one))
      const { size } = model
      if (next === null) model.delete(one)
      else model.set(one, next)
      expect(next === null ? packed.delete(one) : packed.set(one, next)).toBe(model.size !== size)
      expect(packed.entries(valueMax)).toEqual([...model].filter((entry) => entry[1] <= valueMax))
    }
    expect([packed.entries(), packed.isEmpty]).toEqual([[...model], model.size === 0])
  })
  await fc.assert(law, { numRuns: runs(300) })
})
