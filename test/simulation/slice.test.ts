import { describe, expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { replays, SLICES } from "./slices.ts"

describe.each([
  { ...SLICES["state-machine"].quick, answers: 4000, purposes: 3 },
  { ...SLICES["primary-backup"].quick, answers: 3200, purposes: 3 },
  { ...SLICES["multi-master"].quick, answers: 750, purposes: 1 },
  { ...SLICES.leaderless.quick, answers: 750, purposes: 1 },
  { ...SLICES["linked-groups"].quick, answers: 200, purposes: 1 },
  { ...SLICES.workflows.quick, answers: 10, purposes: 1 },
  { ...SLICES.splits.quick, answers: 20, purposes: 1 },
  { ...SLICES["primary-backup-splits"].quick, answers: 40, purposes: 1 },
])("the $limits.mode mode in $count simulated worlds", ({ answers, purposes, ...slice }) => {
  it("breaks no rule, and is deterministic", { timeout: 600_000 }, () => {
    const done = runJob(slice)
    expect(replays(done, slice)).toEqual([])
    expect(done.totals.repeated).toBe(Math.ceil(slice.count / 100))
    expect(done.totals.outOfSteps).toBe(0)
    expect(done.totals.answered).toBeGreaterThan(answers)
    expect(Object.keys(done.totals.purposes)).toHaveLength(purposes)
  })
})

describe("the state machine mode", () => {
  it("does not require a halted replica to rejoin if the group makes no further progress", () => {
    expect(runJob({ from: 97_000_243, count: 1, limits: {} }).failed).toEqual([])
  })
})
