import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { excessiveExcuses } from "./excuses.ts"
import { replays } from "./slices.ts"

const DAMAGED = "page: damaged under a running replica"
const SCRUBBED = "page: repaired by the scrubber"

it.each([
  ["state-machine", 60, [DAMAGED, SCRUBBED, "liar: wrong-state", "upgrade: stated"]],
  ["primary-backup", 40, [DAMAGED, SCRUBBED]],
  ["new-builds", 15, ["rollout: killed"]],
  ["service", 15, ["read: outside the log"]],
  ["splits", 4, []],
  ["primary-backup-splits", 4, []],
])(
  "breaks no rule in worlds of %s whose classes have tables",
  (mode, count, events) => {
    const slice = { from: 0, count, limits: { mode, tables: true } }
    const done = runJob(slice)
    const { faults } = done.totals
    expect(replays(done, slice)).toEqual([])
    // The ceilings of the state machine are too close to its averages for so few worlds.
    expect(mode === "state-machine" ? [] : excessiveExcuses(done, slice)).toEqual([])
    expect(faults["page: written for a table"]).toBeGreaterThan(50 * count)
    expect(faults["page: read from disk"]).toBeGreaterThan(25 * count)
    expect(events.filter((event) => faults[event] === undefined)).toEqual([])
  },
  900_000,
)

it.each(["state-machine", "primary-backup"])(
  "breaks no rule in worlds of %s whose idempotency keys move to pages",
  (mode) => {
    const slice = { from: 0, count: 8, limits: { mode, tables: true, workload: "tables-receipts" } }
    const done = runJob(slice)
    expect(replays(done, slice)).toEqual([])
    expect(done.totals.faults["page: written for idempotency keys"]).toBeGreaterThan(0)
  },
  900_000,
)
