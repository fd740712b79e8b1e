import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { replays } from "./slices.ts"

const IN_BOTH_MODES = [
  "move: a replica deletes its files",
  "move: a replica returns",
  "move: a replica returns by a stale roster",
  "move: all voters are replaced",
  "move: killed before copying the roster",
  "replica-dead",
  "zone-dead",
  "disk-lost",
]

it.each([
  {
    mode: "moves",
    covered: [
      ...IN_BOTH_MODES,
      "move: with a liar and a new build",
      "move: a proposed roster is appended again",
    ],
  },
  { mode: "primary-backup-moves", covered: [...IN_BOTH_MODES, "unclean election"] },
])("breaks no rule in the worlds of $mode", { timeout: 600_000 }, ({ mode, covered }) => {
  const slice = { from: 30, count: 30, limits: { mode } }
  const done = runJob(slice)
  expect(replays(done, slice)).toEqual([])
  expect(covered.filter((fault) => !(fault in done.totals.faults))).toEqual([])
})

it.each([6188, 9198])(
  "keeps the voters whose certificate a recovering voter needs: seed %i",
  { timeout: 120_000 },
  (from) => {
    const slice = { from, count: 1, limits: { mode: "moves" } }
    expect(replays(runJob(slice), slice)).toEqual([])
  },
)

it("ends a move whose truncated roster too few voters can confirm", { timeout: 120_000 }, () => {
  const slice = { from: 287, count: 1, limits: { mode: "moves" } }
  const done = runJob(slice)
  expect(replays(done, slice)).toEqual([])
  expect(done.totals.faults).toHaveProperty(["move: a proposed roster is appended again"])
})

it("starts a new build again if the only holder of its checkpoints dies", { timeout: 120_000 }, () => {
  const slice = { from: 9107, count: 1, limits: { mode: "moves" } }
  expect(replays(runJob(slice), slice)).toEqual([])
})
