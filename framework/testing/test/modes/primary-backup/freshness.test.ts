import { describe, expect, it } from "vitest"
import { checkBoundedStaleness } from "../../../src/modes/primary-backup/freshness.ts"
import { answered } from "./fixtures.ts"

const clocks = { rateError: 0 }
const reads = { maxStalenessMs: 500 }

describe("a query with a staleness bound of 500 ms", () => {
  const write = answered("write", { seq: 9, at: [0, 1000] })

  it("may miss a write acknowledged 400 ms earlier", () => {
    const query = answered("query", { seq: 8, at: [1400, 1500], reads, client: "c1-0" })
    expect(checkBoundedStaleness([write, query], clocks)).toEqual([])
  })

  it("must not miss a write acknowledged 600 ms earlier", () => {
    const query = answered("query", { seq: 8, at: [1600, 1700], reads, client: "c1-0" })
    expect(checkBoundedStaleness([write, query], clocks)).toHaveLength(1)
    expect(checkBoundedStaleness([write, { ...query, seq: 9 }], clocks)).toEqual([])
  })

  it("may miss slightly older writes if clocks drift", () => {
    const query = answered("query", { seq: 8, at: [1600, 1700], reads, client: "c1-0" })
    expect(checkBoundedStaleness([write, query], { rateError: 0.2 })).toEqual([])
  })

  it("must not miss its own client's writes, however recent", () => {
    const query = answered("query", { seq: 8, at: [1001, 1002], reads })
    expect(checkBoundedStaleness([write, query], clocks)).toHaveLength(1)
  })

  it("is the only kind checked here: linearizable queries have other checkers", () => {
    const query = answered("query", { seq: 8, at: [5000, 5001], reads: "linearizable" })
    expect(checkBoundedStaleness([write, query], clocks)).toEqual([])
  })
})
