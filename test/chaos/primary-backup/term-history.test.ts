import { describe, expect, it } from "vitest"
import { TermHistory } from "./term-history.ts"

const term = (epoch: number, primary: string, position = 0, lossWindow = 0) => ({
  time: "",
  event: "reign",
  term: epoch,
  primary,
  position,
  lossWindow,
})
const executed = (item: number) => ({ time: "", event: "executed", item })

describe("the term history from the replicas' logs", () => {
  it("gives the term and the index in it of each execution", () => {
    const termHistory = new TermHistory(
      new Map([
        ["r0", [term(1, "r0"), executed(10), executed(11), term(2, "r1", 2)]],
        ["r1", [term(1, "r0"), term(2, "r1", 2), executed(12), executed(11)]],
      ]),
    )
    expect(termHistory.onePrimaryEach().broken).toEqual([])
    expect([...termHistory.executions]).toEqual([
      [10, [{ epoch: 1, serial: 1 }]],
      [
        11,
        [
          { epoch: 1, serial: 2 },
          { epoch: 2, serial: 2 },
        ],
      ],
      [12, [{ epoch: 2, serial: 1 }]],
    ])
  })

  it("reports two different primaries for one epoch", () => {
    const logs = new Map([
      ["r0", [term(1, "r0")]],
      ["r1", [term(1, "r1")]],
    ])
    expect(new TermHistory(logs).onePrimaryEach().broken).toHaveLength(1)
  })

  it("reports a replica that executes while it knows of another primary", () => {
    const logs = new Map([["r0", [term(1, "r1"), executed(10)]]])
    expect(new TermHistory(logs).onePrimaryEach().broken).toHaveLength(1)
  })
})
