import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { replays } from "./slices.ts"

it("breaks no rule when a new build takes over while the old build still writes checkpoints", () => {
  // The slice includes the world that exposes the mutant `void-work-attested`.
  const slice = { from: 0, count: 60, limits: { mode: "slow-cutover" } }
  const done = runJob(slice)
  expect(replays(done, slice)).toEqual([])
  expect(done.totals.faults["rollout: surge voter"]).toBe(60)
  expect(done.totals.answered).toBeGreaterThan(3000)
}, 600_000)

it("lets calls wait while the surge voter that the new build needs is paused", () => {
  const world = { from: 138_518_001_372, count: 1, limits: { mode: "slow-cutover" } }
  expect(replays(runJob(world), world)).toEqual([])
})
