import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { replays } from "./slices.ts"

it("breaks no rule when callers read outside a log that is often slow", () => {
  const slice = { from: 0, count: 50, limits: { mode: "service" } }
  const done = runJob(slice)
  expect(replays(done, slice)).toEqual([])
  expect(done.totals.faults["log-slow"]).toBeGreaterThan(15)
  expect(done.totals.faults["read: outside the log"]).toBeGreaterThan(800)
}, 600_000)

it("accepts a read by the old build, after the checkpoint that a new build takes over from", () => {
  expect(runJob({ from: 100_406, count: 1, limits: { mode: "service" } }).failed).toEqual([])
})

it("recovers by a replica's advice when one voter is lost and the others stop while the log is full", () => {
  expect(runJob({ from: 112_799, count: 1, limits: { mode: "service" } }).failed).toEqual([])
})

it("lets calls wait for a straggling voter whose build decides the quorum", () => {
  expect(runJob({ from: 110_595, count: 1, limits: { mode: "service" } }).failed).toEqual([])
})
