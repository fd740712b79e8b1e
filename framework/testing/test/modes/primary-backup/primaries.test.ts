import { describe, expect, it } from "vitest"
import {
  checkOnePrimary,
  checkSuccession,
  type TermRecords,
} from "../../../src/modes/primary-backup/primaries.ts"
import type { HistoryNode } from "../../../src/modes/primary-backup/history-recorder.ts"
import { pages, proclaimed } from "./fixtures.ts"

describe("checkOnePrimary", () => {
  it("accepts repeated announcements that agree", () => {
    const all = [
      proclaimed({ term: 1, position: 0, primary: "r0" }, "r0"),
      proclaimed({ term: 1, position: 0, primary: "r0" }, "r1"),
      proclaimed({ term: 2, position: 7, primary: "r1" }, "r1"),
      proclaimed({ term: 1, position: 0, primary: "r0" }, "r2"),
    ]
    expect(checkOnePrimary(all)).toEqual([])
  })

  it("rejects two primaries in one term", () => {
    const all = [
      proclaimed({ term: 2, position: 7, primary: "r1" }, "r1"),
      proclaimed({ term: 2, position: 7, primary: "r2" }, "r2"),
    ]
    expect(checkOnePrimary(all)).toEqual(["term 2: r2 says r2 from 7, and r1 r1 from 7"])
  })

  it("rejects two start positions for one term", () => {
    const all = [proclaimed({ term: 2, position: 7 }, "r1"), proclaimed({ term: 2, position: 6 }, "r2")]
    expect(checkOnePrimary(all)).toHaveLength(1)
  })
})

describe("a new primary's starting history", () => {
  const before = pages(1, 10)

  it("may be a proper prefix of its predecessor's", () => {
    const eighth = at(before, 8)
    const terms = [termChanged(1, before), termChanged(2, pages(2, 3, eighth))]
    expect(checkSuccession(terms, [proclaimed({ term: 2, position: 8 })])).toEqual([])
  })

  it("may be its predecessor's whole history, across terms without writes", () => {
    expect(checkSuccession([termChanged(1, before), termChanged(5, pages(5, 1, before))], [])).toEqual([])
  })

  it("must not contain older records that its predecessor did not have", () => {
    const second = pages(2, 1, at(before, 8))
    const third = pages(3, 1, before)
    const terms = [termChanged(1, before), termChanged(2, second), termChanged(3, third)]
    expect(checkSuccession(terms, [])).toEqual([
      "the primary of term 3 began with 1/10, and the one before had 2/9",
    ])
  })

  it("may skip a predecessor that acknowledged none of its own records, if any backup can be elected", () => {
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

  it("must end at the position announced in the log", () => {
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
