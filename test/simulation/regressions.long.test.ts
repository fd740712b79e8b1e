// Each of these worlds has exposed a bug in a protocol or in a check.
import { generateScenario, runScenario, type Scenario } from "@lockstep/testing"
import { describe, expect, it } from "vitest"
import type { SplitScenario } from "../../framework/testing/src/split/scenario.ts"
import { runJob } from "./bundled-worker.ts"
import { replays } from "./slices.ts"
import type { Job } from "./worker.ts"

pin({ mode: "state-machine" }, [
  [
    424_242_000_847,
    "serves calls again if a voter takes its last checkpoint while it replays the entries after a cutover",
  ],
  [424_242_004_527, "expects no call during the faults if the only client loses its first openings"],
  [116_501_693, "a halted replica notices a single burst of progress in an idle group"],
])

pin({ mode: "state-machine", tables: true }, [
  [100_366, "a replica that resets just before an upgrade leaves probation, so that the upgrade can finish"],
  [117_100_387, "expects no repair of an outdated checkpoint while its replica waits for its build"],
  [117_100_759, "leaves no page damaged whose only other copy is a liar's"],
])

pin({ mode: "primary-backup", tables: true }, [
  [117_201_567, "a primary that can send but not receive lets its lease expire"],
])

pin({ mode: "new-builds" }, [
  [72_000_021, "a rebuilt voter leaves probation although a rollout leaves it only one peer"],
  [72_000_040, "two voters that disagree during a rollout execute the entries again"],
  [72_001_542, "the oracle knows that a checkpoint before the first build withdraws confirmations"],
])

pin({ mode: "new-builds", transactions: true }, [
  [89_102_738, "explains an error by a fault that begins just before the world ends"],
])

pin({ mode: "new-builds", transactions: true, stuckCalls: true }, [
  [89_103_126, "the oracle reviews the open runs when the build changes"],
])

pin({ mode: "state-machine", stuckCalls: true }, [
  [29467, "a replica keeps a raised limit when its build takes over"],
  [11474, "a takeover ignores the previous build's later checkpoints"],
  [66_002_822, "an old copy of a disk brings back no proof"],
  [66_000_322, "explains the timeouts while a stuck voter fetches its shards"],
  [70_001_031, "replicas soon replay a short log if the shards of its checkpoint are damaged"],
  [72_001_102, "a voter that lags fetches an earlier checkpoint if a takeover has discarded the latest"],
  [15007, "a removed voter serves the checkpoint that its successors lack"],
  [16280, "shards from before two changes of the roster restore the state"],
  [9780, "a transfer that reconnects after a change of the roster still finds the earlier shards"],
])

pin({ mode: "splits", stuckCalls: true }, [
  [63_000_257, "a replay stores the checkpoint that another build takes over from"],
  [
    64_000_197,
    "a replica that undoes a skipped call finds a checkpoint that an earlier roster has certified",
  ],
  [66_000_371, "a move keeps the voters of a partition until they have derived its children"],
  [66_000_878, "new voters that have finished a skipped call replay a log that has certified nothing"],
  [71_001_361, "a rollout waits for a voter that has lost its disk and cannot reach the log"],
  [68_000_817, "tells a skipped payment from another group's with the same token"],
  [64_002_537, "ignores the dead letter of a call that arrives after the audit"],
])

pin({ mode: "primary-backup" }, [
  [138_518_001_130, "an operator wants another change while an election waits for a removed primary"],
  [57_001_628, "a backup with a slow disk stays out of sync after it has installed a checkpoint"],
  [57_002_408, "a starved backup stays out of sync after it has installed a checkpoint"],
  [58_000_756, "a class that may degrade stops waiting for a slow backup"],
])

pin({ mode: "multi-master" }, [
  [1718, "settles a command in doubt after a peer has lost records that it had reported"],
  [3699, "does not let queries starve a command while the window is full"],
  [8110, "explains a timeout at a replica that is behind the session"],
  [424_242_001_128, "explains a timeout at a replica that catches up with the session too late"],
  [57_001_964, "survives a damaged journal that lacks records of its checkpoint"],
  [
    58_000_537,
    "a restarted replica stamps later than what it has seen, although its disk has a timestamp of a wrong clock",
  ],
])

pin({ mode: "leaderless" }, [
  [138_518_003_718, "does not let queries starve a command while the window is full"],
  [424_242_003_867, "counts an increment that a substitute makes after the owners have compacted a deletion"],
  [424_242_004_733, "tells apart two calls that drew the same random name"],
  [57_001_932, "waits for a transfer from a retired replica that the operator has just started again"],
])

pin({ mode: "linked-groups" }, [
  [4874, "releases batches whose checkpoint every voter has taken during a replay"],
  [1832, "delivers to a restored receiver although a sending voter has seen its old cursor"],
  [2757, "delivers to a restored receiver although a sending voter has seen its old cursor"],
  [138_518_001_117, "comes to rest although a liar's corrupt state keeps a recurring timer"],
])

pin({ mode: "workflows" }, [
  [138_518_002_972, "accepts an effect that starts once the checkpoint that brought it is committed"],
])

pin({ mode: "new-builds" }, [
  [2652, "holds a rollout until a replica's own announcement is in the log, after its rollback and return"],
])

pin({ mode: "new-builds", stuckCalls: true }, [
  [71_002_275, "a takeover starts again if a pending write replaces rows that its download has counted on"],
])

pin({ mode: "splits", stuckCalls: true, transactions: true }, [
  [89_103_632, "keeps the proof of a voter that has stopped before it read its own latest statement"],
])

pin({ mode: "slow-cutover" }, [
  [138_518_001_372, "lets calls wait while the surge voter that the new build needs is paused"],
])

pin({ mode: "service" }, [
  [100_406, "accepts a read by the old build, after the checkpoint that a new build takes over from"],
  [
    112_799,
    "recovers by a replica's advice when one voter is lost and the others stop while the log is full",
  ],
  [110_595, "lets calls wait for a straggling voter whose build decides the quorum"],
])

pin({ mode: "moves" }, [
  [6188, "keeps the voters whose certificate a recovering voter needs"],
  [9198, "keeps the voters whose certificate a recovering voter needs"],
  [9107, "starts a new build again if the only holder of its checkpoints dies"],
])

it("ends a move whose truncated roster too few voters can confirm", () => {
  const { failures, faults } = run({ mode: "moves" }, 287)
  expect(failures).toEqual([])
  expect(faults).toHaveProperty(["move: a proposed roster is appended again"])
})

it("loses nothing when a kill blocks a rollout, and the old build returns", () => {
  // The split skips a day while the rollout has stopped one voter, and then another voter is killed.
  const world = generateScenario(3726, { mode: "splits" }) as SplitScenario<Scenario>
  const aimed = {
    ...world,
    seed: 2,
    groups: world.groups.map((group) => ({ ...group, each: { ...group.each, hasSlowWriters: false } })),
    operations: 10,
    lateRate: 0,
    aimedRate: 0,
    hasReaders: false,
    events: [{ kind: "crash", atMs: 1410, durationMs: 20, target: 0, amount: 0.9 }],
    incidents: [
      { kind: "rollout", atMs: 1000, group: 1 },
      { ...world.incidents[2], atMs: 1140 },
    ],
  }
  const { failures, faults } = runScenario(aimed)
  expect(failures).toEqual([])
  expect(faults["split: a rollout needs the old build"]).toBe(1)
})

function pin(limits: Job["limits"], worlds: Array<[seed: number, behaviour: string]>) {
  describe(`a world of ${limits.mode}`, () => {
    it.each(worlds)("seed %i: %s", (seed) => {
      expect(run(limits, seed).failures).toEqual([])
    })
  })
}

function run(limits: Job["limits"], seed: number) {
  const job = { from: seed, count: 1, limits }
  const done = runJob(job)
  return { failures: replays(done, job), faults: done.totals.faults }
}
