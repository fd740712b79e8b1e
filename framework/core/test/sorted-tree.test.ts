import * as fc from "fast-check"
import { expect, it } from "vitest"
import { runs } from "./runs.ts"
import { SortedTree, type TreeAggregator } from "../src/sorted-tree.ts"

const compare = (a: number, b: number): number => a - b
const evens = (length: number): ReadonlyArray<number> => Array.from({ length }, (_, i) => 2 * i)
const MAX: TreeAggregator<number, number> = { of: (n) => n, combine: (all) => Math.max(...all) }

it("behaves like a sorted set, and leaves earlier versions unchanged", async () => {
  const ranges = fc.array(fc.tuple(fc.nat(2000), fc.nat(2000), fc.boolean()), { maxLength: 5 })
  const law = fc.property(fc.nat(1200), ranges, (length, steps) => {
    const model = new Set(evens(length))
    let tree = SortedTree.of([...model])
    for (const [from, count, adds] of [...steps, [0, 4000, false] as const, [5, 40, true] as const]) {
      const [before, had] = [tree, new Set(model)]
      for (let n = from; n < from + count; n++) {
        tree = tree.with(n, adds ? n : undefined, compare)
        model[adds ? "add" : "delete"](n)
      }
      const all = [...model].toSorted(compare)
      expect(tree.all.join()).toBe(all.join())
      expect(tree.isEmpty).toBe(all.length === 0)
      expect(evens(2000).every((n) => (tree.get(n, compare) === n) === model.has(n))).toBe(true)
      expect(tree.select(MAX, (max) => max > from).join()).toBe(all.filter((n) => n > from).join())
      const { added, removed } = tree.diff(before)
      expect(added.join()).toBe(all.filter((n) => !had.has(n)).join())
      expect(removed.join()).toBe(
        [...had]
          .filter((n) => !model.has(n))
          .toSorted(compare)
          .join(),
      )
    }
  })
  await fc.assert(law, { numRuns: runs(10) })
})

it("recomputes the summary of the changed leaf only", () => {
  let visits = 0
  const summary = { ...MAX, of: () => ++visits }
  const tree = SortedTree.of(evens(100_000))
  tree.summarize(summary)
  tree.with(777, 777, compare).summarize(summary)
  expect(visits).toBeLessThan(100_050)
})
