import { describe, expect, it } from "vitest"
import {
  checkOnePrimary,
  checkSuccession,
  type TermRecords,
} from "../../../src/modes/primary-backup/primaries.ts"
import type { HistoryNode } from "../../../src/modes/primary-backup/history-recorder.ts"
import { pages, proclaimed } from "./pages.ts"

describe("one primary in a term", () => {
  it("is what replicas say that say the same, as often as they like", () => {
    const all = [
      proclaimed({ term: 1, position: 0, primary: "r0" }, "r0"),
      proclaimed({ term: 1, position: 0, primary: "r0" }, "r1"),
      proclaimed({ term: 2, position: 7, primary: "r1" }, "r1"),
      proclaimed({ term: 1, position: 0, primary: "r0" }, "r2"),
    ]
    expect(checkOnePrimary(all)).toEqual([])
  })

  it("is not where two name two", () => {
    const all = [
      proclaimed({ term: 2, position: 7, primary: "r1" }, "r1"),
      proclaimed({ term: 2, position: 7, primary: "r2" }, "r2"),
    ]
    expect(checkOnePrimary(all)).toEqual(["term 2: r2 says r2 from 7, and r1 r1 from 7"])
  })

  it("begins at one position", () => {
    const all = [proclaimed({ term: 2, position: 7 }, "r1"), proclaimed({ term: 2, position: 6 }, "r2")]
    expect(checkOnePrimary(all)).toHaveLength(1)
  })
})

describe("what a primary begins with", () => {
  const before = pages(1, 10)

  it("is a prefix of what the one before had, and that one may have had more", () => {
    const eighth = at(before, 8)
    const terms = [termChanged(1, before), termChanged(2, pages(2, 3, eighth))]
    expect(checkSuccession(terms, [proclaimed({ term: 2, position: 8 })])).toEqual([])
  })

  it("may be all of it, over a term in which nothing was written", () => {
    expect(checkSuccession([termChanged(1, before), termChanged(5, pages(5, 1, before))], [])).toEqual([])
  })

  it("is not the history of an earlier primary, which the one before did not have", () => {
    const second = pages(2, 1, at(before, 8))
    const third = pages(3, 1, before)
    const terms = [termChanged(1, before), termChanged(2, second), termChanged(3, third)]
    expect(checkSuccession(terms, [])).toEqual([
      "the primary of term 3 began with 1/10, and the one before had 2/9",
    ])
  })

  it("is what an earlier primary had, where any backup may be the next one and the one before acknowledged nothing that it made", () => {
    const second = pages(2, 1, at(before, 8))
    const terms = (acknowledged: number) => [
      termChanged(1, before),
      termChanged(2, second, acknowledged),
      termChanged(3, pages(3, 1, before)),
    ]
    expect(checkSuccession(terms(8), [])).toHaveLength(1)
    expect(checkSuccession(terms(8), [], { mayPassOver: true })).toEqual([])
    expect(checkSuccession(terms(9), [], { mayPassOver: true })).toHaveLength(1)
  })

  it("is where the log says that it begins: no hole, and nothing taken back", () => {
    const terms = [termChanged(1, before), termChanged(2, pages(2, 1, at(before, 8)))]
    expect(checkSuccession(terms, [proclaimed({ term: 2, position: 9 })])).toEqual([
      "the primary of term 2 was to begin after 9, and made record 9 first",
    ])
  })
})

function at(last: HistoryNode, position: number): HistoryNode {
  let page = last
  while (page.record.position > position && page.before !== undefined) page = page.before
  return page
}

function termChanged(term: number, last: HistoryNode, acknowledged = last.record.position): TermRecords {
  let first = last
  while (first.before?.record.term === term) first = first.before
  return { term, first, last, acknowledged }
}
