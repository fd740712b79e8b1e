import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { excessiveExcuses } from "./excuses.ts"
import { replays } from "./slices.ts"

it("breaks no rule in simulated state machines whose calls never end, and whose voters time out wrongly", () => {
  const slice = { from: 0, count: 150, limits: { mode: "state-machine", stuckCalls: true } }
  const done = runJob(slice)
  expect(replays(done, slice)).toEqual([])
  expect(excessiveExcuses(done, slice)).toEqual([])
  expect(done.totals.faults["stuck: skipped by the voters"]).toBeGreaterThan(40)
  expect(done.totals.faults["stuck: skipped by an operator"]).toBeGreaterThan(15)
  expect(done.totals.faults["stuck: a liar states it too"]).toBeGreaterThan(100)
  expect(done.totals.faults["stuck: a liar claims to have finished"]).toBeGreaterThan(30)
}, 900_000)

it.each([
  ["new-builds", 100, "stuck: a voter abstains"],
  ["splits", 20, "stuck: a voter requests a quarantine"],
])(
  "breaks no rule when such calls meet the worlds of %s",
  (mode, count, event) => {
    const slice = { from: 0, count, limits: { mode, stuckCalls: true } }
    const done = runJob(slice)
    expect(replays(done, slice)).toEqual([])
    expect(excessiveExcuses(done, slice)).toEqual([])
    expect(done.totals.faults[event]).toBeGreaterThan(5)
  },
  900_000,
)
