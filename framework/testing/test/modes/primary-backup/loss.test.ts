import { describe, expect, it } from "vitest"
import { checkLossWasReported, lostCalls } from "../../../src/modes/primary-backup/loss.ts"
import { answered, announcement, undecided } from "./fixtures.ts"

describe("lost calls", () => {
  const told = answered("told", { seq: 4, at: [0, 1] })

  it("are acknowledged commands missing from the history, not queries or undecided calls", () => {
    const query = answered("query", { seq: 4, at: [0, 1], reads: "linearizable" })
    const records = [told, query, undecided(answered("open", { seq: 5, at: [0, 1] }))]
    expect(lostCalls(records, new Map()).map(({ id }) => id)).toEqual(["told"])
    expect(lostCalls(records, new Map([["told", [{ seq: 4 }]]]))).toEqual([])
  })

  it("include a command that was executed again at another position", () => {
    expect(lostCalls([told], new Map([["told", [{ seq: 7 }]]]))).toEqual([told])
  })

  it("are allowed within the loss window above a new primary's position", () => {
    const failover = announcement({ term: 2, position: 3, lossWindow: 2 })
    const lost = [4, 5].map((seq) => answered(`call ${seq}`, { seq, at: [0, 1] }))
    expect(checkLossWasReported(lost, [failover])).toEqual([])
  })

  it("are violations below the window, above it, or without a failover", () => {
    const failover = announcement({ term: 2, position: 3, lossWindow: 2 })
    const lost = [3, 6].map((seq) => answered(`call ${seq}`, { seq, at: [0, 1] }))
    expect(checkLossWasReported(lost, [failover])).toEqual([
      "call 3 was acknowledged at position 3 and then lost, but no failover reported a possible loss at that position",
      "call 6 was acknowledged at position 6 and then lost, but no failover reported a possible loss at that position",
    ])
    expect(checkLossWasReported([told], [announcement({ term: 1, position: 0 })])).toHaveLength(1)
  })
})
