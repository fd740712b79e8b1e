import { beforeAll, describe, expect, it } from "vitest"
import { replays, SLICES } from "./slices.ts"
import { type Done, runJob } from "./worker.ts"

const slice = SLICES["primary-backup"].long

describe("the primary-backup mode in hundreds of simulated worlds", () => {
  let done: Done
  beforeAll(() => {
    done = runJob(slice)
  }, 900_000)

  it("breaks no rule, and is deterministic", () => {
    const { totals } = done
    expect(replays(done, slice)).toEqual([])
    expect(totals.repeated).toBe(2)
    expect(totals.outOfSteps).toBe(0)
    expect(totals.answered).toBeGreaterThan(16_000)
  })

  it("encounters every kind of fault and of log failure", () => {
    const { totals } = done
    const kinds = Object.keys(totals.faults)
    expect(kinds.filter((kind) => kind.startsWith("log: "))).toHaveLength(5)
    expect(kinds.filter((kind) => kind.startsWith("message "))).toHaveLength(3)
    expect(kinds.filter((kind) => !kind.includes(" "))).toHaveLength(24)
    expect(kinds.filter((kind) => kind.startsWith("membership: "))).toHaveLength(3)
    expect(totals.faults["membership changed"]).toBeGreaterThan(25)
    expect(Object.keys(totals.purposes).toSorted((a, b) => a.localeCompare(b))).toEqual([
      "broken-log",
      "exceed",
      "survive",
    ])
  })

  it("covers failovers, hand-overs, degraded writes and losses within the reported window", () => {
    const { totals } = done
    expect(totals.primaries["failovers"]).toBeGreaterThan(150)
    expect(totals.primaries["handovers"]).toBeGreaterThan(10)
    expect(totals.primaries["degraded commands"]).toBeGreaterThan(50)
    expect(totals.primaries["results lost in asynchronous failovers"]).toBeGreaterThan(0)
    expect(totals.primaries["checkpoints fetched"]).toBeGreaterThan(25)
    expect(totals.primaries["records truncated"]).toBeGreaterThan(5)
    expect(totals.checked["freshness"]).toBeGreaterThan(500)
  })
})
