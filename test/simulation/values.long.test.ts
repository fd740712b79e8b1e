import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { excessiveExcuses } from "./excuses.ts"
import { replays } from "./slices.ts"

it.each([
  { from: 0, count: 60, limits: { mode: "values" } },
  { from: 0, count: 20, limits: { mode: "primary-backup", workload: "odd-data" } },
  { from: 0, count: 20, limits: { mode: "primary-backup", workload: "odd-data-large" } },
])(
  "breaks no rule in worlds of $limits.mode whose commands store odd values",
  { timeout: 900_000 },
  (slice) => {
    const done = runJob(slice)
    expect(replays(done, slice)).toEqual([])
    expect(excessiveExcuses(done, slice)).toEqual([])
    expect(done.totals.answered).toBeGreaterThan(50 * slice.count)
  },
)
