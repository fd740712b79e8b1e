import { expect, it } from "vitest"
import { replays, SLICES } from "./slices.ts"
import { runJob } from "./worker.ts"

it(
  "the leaderless mode breaks no rule under every kind of fault, while rosters change",
  { timeout: 900_000 },
  () => {
    const done = runJob(SLICES.leaderless.long)
    const { faults, checked, repeated, outOfSteps } = done.totals
    expect(replays(done, SLICES.leaderless.long)).toEqual([])
    expect({ repeated, outOfSteps }).toEqual({ repeated: 2, outOfSteps: 0 })
    expect(Object.keys(faults).filter((kind) => !kind.includes(" "))).toHaveLength(26)
    expect(faults["membership changed"]).toBeGreaterThan(100)
    expect(faults["replica retired"]).toBeGreaterThan(50)
    expect(faults["buffer full"]).toBeGreaterThan(250)
    expect(checked["linearizability"]).toBeGreaterThan(2500)
    expect(checked["freshness"]).toBeGreaterThan(2500)
  },
)
