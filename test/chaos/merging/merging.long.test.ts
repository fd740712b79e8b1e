import { expect, it } from "vitest"
import { MERGING_MODES } from "./actors.ts"
import { run } from "./run.ts"
import { violationsIn } from "./workload.ts"

it.concurrent.each(MERGING_MODES)(
  "%s keeps its writes through a disk replacement, a server restart and a partition",
  async (mode) => {
    const report = await run({
      mode,
      seed: 7,
      minutes: 0,
      first: ["disk replaced", "server killed", "sites cut"],
    })
    expect(report.checks.flatMap(({ broken }) => broken)).toEqual([])
    expect(report.writes["acknowledged"]).toBeGreaterThan(10)
  },
)

it("detects a lost write, a rejected write that took effect, and a duplicated write", () => {
  const lost = { name: "a", site: 0, outcome: "acknowledged" } as const
  const refused = { name: "b", site: 0, outcome: "refused" } as const
  expect(violationsIn({ names: ["b"], count: 2 }, [lost, refused], [lost])).toEqual([
    "a is missing",
    "b should not have been executed",
    "1 writes were applied 2 times",
  ])
})
