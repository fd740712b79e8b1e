import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { replays, SLICES } from "./slices.ts"

it("conserves money between two simulated groups with liars, roster changes and new builds", () => {
  const slice = SLICES["linked-groups"].long
  const done = runJob(slice)
  const { faults, checked } = done.totals
  expect(replays(done, slice)).toEqual([])
  expect(checked["messages"]).toBeGreaterThan(2500)
  const expected = [
    "liar: forged-copy",
    "liar: forged-inbound",
    "liar: forged-events",
    "membership changed",
    "rollout: killed",
    "channels: pause",
    "channels: reset",
    "disk-lost",
  ]
  expect(expected.filter((kind) => (faults[kind] ?? 0) < 3)).toEqual([])
}, 600_000)

it("releases batches whose checkpoint every voter has taken during a replay", () => {
  expect(runJob({ from: 4874, count: 1, limits: SLICES["linked-groups"].long.limits }).failed).toEqual([])
})

it("delivers to a restored receiver although a sending voter has seen its old cursor", () => {
  const { limits } = SLICES["linked-groups"].long
  for (const from of [1832, 2757]) expect(runJob({ from, count: 1, limits }).failed).toEqual([])
})

it("comes to rest although a liar's corrupt state keeps a recurring timer", () => {
  const { limits } = SLICES["linked-groups"].long
  expect(runJob({ from: 138_518_001_117, count: 1, limits }).failed).toEqual([])
})
