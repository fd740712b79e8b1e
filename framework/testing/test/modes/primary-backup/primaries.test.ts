import { describe, expect, it } from "vitest"
import {
  checkOnePrimaryPerTerm,
  checkNewPrimariesContinueHistory,
  type JournalRangeOfTerm,
} from "../../../src/modes/primary-backup/primaries.ts"
import type { HistoryNode } from "../../../src/modes/primary-backup/history-recorder.ts"
import { historyOf, announcement } from "./fixtures.ts"

describe("checkOnePrimaryPerTerm", () => {
  it("accepts repeated announcements that agree", () => {
    const all = [
      announcement({ term: 1, position: 0, primary: "r0" }, "r0"),
      announcement({ term: 1, position: 0, primary: "r0" }, "r1"),
      announcement({ term: 2, position: 7, primary: "r1" }, "r1"),
      announcement({ term: 1, position: 0, primary: "r0" }, "r2"),
    ]
    expect(checkOnePrimaryPerTerm(all)).toEqual([])
  })

  it("rejects two primaries in one term", () => {
    const all = [
      announcement({ term: 2, position: 7, primary: "r1" }, "r1"),
      announcement({ term: 2, position: 7, primary: "r2" }, "r2"),
    ]
    expect(checkOnePrimaryPerTerm(all)).toEqual(["term 2: r2 reports r2 from 7, but r1 reports r1 from 7"])
  })

  it("rejects two start positions for one term", () => {
    const all = [announcement({ term: 2, position: 7 }, "r1"), announcement({ term: 2, position: 6 }, "r2")]
    expect(checkOnePrimaryPerTerm(all)).toHaveLength(1)
  })
})

describe("a new primary's starting history", () => {
  const before = historyOf(1, 10)

  it("may be a proper prefix of its predecessor's", () => {
    const eighth = at(before, 8)
    const terms = [termChanged(1, before), termChanged(2, historyOf(2, 3, eighth))]
    expect(checkNewPrimariesContinueHistory(terms, [announcement({ term: 2, position: 8 })])).toEqual([])
  })

  it("may be its predecessor's whole history, across terms without writes", () => {
    expect(
      checkNewPrimariesContinueHistory([termChanged(1, before), termChanged(5, historyOf(5, 1, before))], []),
    ).toEqual([])
  })

  it("must not contain older records that its predecessor did not have", () => {
    const second = historyOf(2, 1, at(before, 8))
    const third = historyOf(3, 1, before)
    const terms = [termChanged(1, before), termChanged(2, second), termChanged(3, third)]
    expect(checkNewPrimariesContinueHistory(terms, [])).toEqual([
      "the primary of term 3 started from record 1/10, which is not in the previous primary's history (last record: 2/9)",
    ])
  })

  it("may skip a predecessor that acknowledged none of its own records, if any backup can be elected", () => {
    const second = historyOf(2, 1, at(before, 8))
    const terms = (acknowledged: number) => [
      termChanged(1, before),
      termChanged(2, second, acknowledged),
      termChanged(3, historyOf(3, 1, before)),
    ]
    expect(checkNewPrimariesContinueHistory(terms(8), [])).toHaveLength(1)
    expect(checkNewPrimariesContinueHistory(terms(8), [], { mayPassOver: true })).toEqual([])
    expect(checkNewPrimariesContinueHistory(terms(9), [], { mayPassOver: true })).toHaveLength(1)
  })

  it("must end at the position announced in the log", () => {
    const terms = [termChanged(1, before), termChanged(2, historyOf(2, 1, at(before, 8)))]
    expect(checkNewPrimariesContinueHistory(terms, [announcement({ term: 2, position: 9 })])).toEqual([
      "the first record of the primary of term 2 is at position 9, but should directly follow position 9, where the term began",
    ])
  })
})

function at(last: HistoryNode, position: number): HistoryNode {
  let page = last
  while (page.record.position > position && page.before !== undefined) page = page.before
  return page
}

function termChanged(
  term: number,
  last: HistoryNode,
  acknowledged = last.record.position,
): JournalRangeOfTerm {
  let first = last
  while (first.before?.record.term === term) first = first.before
  return { term, first, last, acknowledged }
}
