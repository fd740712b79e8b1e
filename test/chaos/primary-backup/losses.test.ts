import { describe, expect, it } from "vitest"
import type { Execution } from "./term-history.ts"
import { checkLosses } from "./losses.ts"

/** Numbers the entries 101, 102, 103, … in the first epoch, 201, … in the second, and so on. */
function executions(counts: ReadonlyArray<number>): Map<number, ReadonlyArray<Execution>> {
  return new Map(
    counts.flatMap((count, i) =>
      Array.from({ length: count }, (_, j) => [100 * (i + 1) + j + 1, [{ epoch: i + 1, serial: j + 1 }]]),
    ),
  )
}

/**
 * Checks three terms of three entries each, given the lost entries and each failover's reported loss window.
 */
function judge(
  lost: ReadonlyArray<number>,
  windows: ReadonlyArray<number>,
  again: ReadonlyArray<number> = [],
) {
  const all = executions([3, 3, 3])
  for (const item of again) all.set(item, [...(all.get(item) ?? []), { epoch: 3, serial: 9 }])
  const terms = windows.map((lossWindow, i) => ({
    epoch: i + 1,
    primary: "r",
    position: 0,
    lossWindow,
  }))
  const surviving = new Set([...all.keys()].filter((item) => !lost.includes(item)))
  const { checks, windows: reported } = checkLosses([...all.keys()], surviving, { executions: all, terms })
  return { broken: checks.map((check) => check.broken.length), reported }
}

describe("lost writes in an asynchronous group", () => {
  it("are allowed at the end of a term, up to the next term's loss window", () => {
    expect(judge([103], [0, 1, 0])).toEqual({
      broken: [0, 0],
      reported: [{ epoch: 2, window: 1, lost: 1 }],
    })
    expect(judge([102, 103], [0, 1, 0]).broken).toEqual([1, 0])
  })

  it("are not allowed between surviving writes", () => {
    expect(judge([102], [0, 5, 0]).broken).toEqual([0, 1])
  })

  it("are not allowed without a failover", () => {
    expect(judge([303], [5, 5, 5]).broken).toEqual([1, 0])
  })

  it("may count towards a later failover only if no write in between survived", () => {
    expect(judge([103, 201, 202, 203], [0, 0, 4]).broken).toEqual([0, 0])
    expect(judge([103, 202, 203], [0, 0, 4]).broken).toEqual([1, 0])
  })

  it("are exempt from the order check if the entry was executed again", () => {
    expect(judge([102], [0, 1, 0], [102]).broken).toEqual([0, 0])
  })

  it("do not excuse an acknowledged write that no replica executed", () => {
    const { checks } = checkLosses([1], new Set([1]), { executions: new Map(), terms: [] })
    expect(checks[0]?.broken).toHaveLength(1)
  })
})
