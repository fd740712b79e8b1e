import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { divide, encodePage, type PageEntry, patchLeaf } from "../src/table/page.ts"
import { overlay } from "../src/table/page-tree.ts"
import { runs } from "./runs.ts"

const key = fc.string({ unit: fc.constantFrom("\0", "a", "ÿ"), minLength: 1, maxLength: 3 })

const entriesWith = (...sizes: Array<number>): fc.Arbitrary<Array<PageEntry>> =>
  fc
    .uniqueArray(fc.tuple(key, fc.constantFrom(...sizes)), { selector: ([one]) => one, minLength: 1 })
    .map((all) => all.map(([one, size]): PageEntry => [one, one.repeat(size).slice(0, size)]))
    .map((all) => all.toSorted(([a], [b]) => (a < b ? -1 : 1)))

describe("a patched leaf", () => {
  it("has the bytes of one that is decoded, changed and encoded", async () => {
    const law = fc.property(entriesWith(1, 9, 300), entriesWith(0, 0, 2, 40, 1990), (stored, changes) => {
      const [first, ...others] = divide([...overlay(stored.values(), changes, "forward")], "inner")
      const expected = first && others.length === 0 ? encodePage(0, first) : undefined
      expect(patchLeaf(encodePage(0, stored), changes)).toEqual(expected)
    })
    await fc.assert(law, { numRuns: runs(3000, 200) })
  })

  it("takes up to 4,000 bytes of entries", () => {
    const leaf = encodePage(0, [["a", "1"]])
    const lengths = [3989, 3990].map((size) => patchLeaf(leaf, [["b", "x".repeat(size)]])?.length)
    expect(lengths).toEqual([4005, undefined])
  })
})
