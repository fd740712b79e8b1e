import type { ReplicaReport } from "@lockstep/runtime"
import { expect, it } from "vitest"
import { unsettledSplitOf } from "../src/split-state.ts"

const DONE = { split: { partitions: 2 } }
const DIVIDED = { split: { partitions: 2, unsettled: { group: "main", to: 2, phase: "divided" } } }

/** Each of `reports` is one replica's report on partition 0. */
function isUnsettled(mode: object, ...reports: ReadonlyArray<object>): boolean {
  const replicas = reports.map((one, i) => ({
    replica: `r${i}`,
    mode,
    partitions: [{ partition: 0, ...one }],
  }))
  const group = { group: "main", rosters: [{}, {}] }
  return unsettledSplitOf({ ...group, replicas: replicas as unknown as Array<ReplicaReport> }) !== undefined // has the fields in use
}

const at = (committed: number, leased = false) => ({ applied: 1, term: { committed, leased } })

it("a backup that lags does not make a finished split unfinished", () => {
  const mode = { decides: "primary" }
  expect(isUnsettled(mode, { ...DIVIDED, ...at(9) }, { ...DONE, ...at(9, true) })).toBe(false)
  expect(isUnsettled(mode, { ...DIVIDED, ...at(8) }, { ...DONE, ...at(9) })).toBe(false)
  expect(isUnsettled(mode, { ...DONE, ...at(8) }, { ...DIVIDED, ...at(9, true) })).toBe(true)
})

it("the most advanced quorum of a state machine decides, and never one replica", () => {
  const mode = { decides: "votes", quorum: 2 }
  const [behind, ahead] = [
    { ...DIVIDED, applied: 8 },
    { ...DONE, applied: 9 },
  ]
  expect(isUnsettled(mode, behind, behind, ahead, ahead)).toBe(false)
  expect(isUnsettled(mode, behind, behind, ahead)).toBe(true)
})
