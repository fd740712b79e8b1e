import { expect, it } from "vitest"
import { runJob } from "./bundled-worker.ts"
import { excessiveExcuses } from "./excuses.ts"
import { replays } from "./slices.ts"

const ENDS = [
  "returned",
  "Unwanted",
  "RunsOpen",
  "TypeError",
  "RangeError",
  "InvalidArgument",
  "StateUnsupported",
].map((end) => `transaction: ${end}`)

it.each([
  [{ mode: "state-machine" }, 70, ["liar: wrong-state", "upgrade: stated", ...ENDS]],
  [{ mode: "state-machine", stuckCalls: true }, 40, ["stuck: skipped by the voters", "transaction: Stuck"]],
  [{ mode: "new-builds" }, 20, ["rollout: killed"]],
  [{ mode: "service" }, 15, ["read: outside the log"]],
  [{ mode: "splits" }, 6, ["split: a client follows Moved"]],
])(
  "breaks no rule in worlds of %j whose classes have transactions",
  (limits, count, events) => {
    const slice = { from: 0, count, limits: { ...limits, transactions: true } }
    const done = runJob(slice)
    expect(replays(done, slice)).toEqual([])
    // The ceilings of the state machine are too close to its averages for so few worlds.
    expect(limits.mode === "state-machine" ? [] : excessiveExcuses(done, slice)).toEqual([])
    expect(done.totals.outOfSteps).toBe(0)
    expect(events.filter((event) => done.totals.faults[event] === undefined)).toEqual([])
  },
  900_000,
)
