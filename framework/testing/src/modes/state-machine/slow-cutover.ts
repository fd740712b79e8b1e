import type { Fault } from "../../scenario/faults.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { Random } from "../../scheduler/random.ts"
import { generateStateMachineScenario } from "./generate.ts"
import { stateMachineMode } from "./mode.ts"
import type { PlannedRestart, StateMachineScenario } from "./scenario.ts"
import { withSurgeVoter } from "./surge.ts"

const DURATION_MS = 8000
const VOTERS = [0, 1, 2]
const SURGE_VOTER = VOTERS.length
const PAUSE_EVERY_MS = 800

/**
 * State machine worlds in which a new build takes over while a quorum of the old build is still writing a checkpoint.
 * The attestations of that checkpoint then follow the activation in the log, and must not count. This needs a surge
 * voter that reads the log late, and slow disks, which the ordinary worlds almost never combine.
 */
export const slowCutoverMode: typeof stateMachineMode = {
  ...stateMachineMode,
  kind: "slow-cutover",
  generate: generateSlowCutoverScenario,
}

function generateSlowCutoverScenario(seed: number, limits: ScenarioConstraints): StateMachineScenario {
  const random = new Random(`slow cutover ${seed}`)
  const operations = limits.operations ?? 240
  const ordinary = generateStateMachineScenario(seed, {
    ...limits,
    purpose: "survive",
    oneBuild: true,
    operations,
  })
  const restarts = VOTERS.map((replica): PlannedRestart => ({
    replica,
    build: 1,
    how: random.pick(["drained", "killed"] as const),
    isLost: false,
    downMs: random.exponential(200),
    pauseMs: random.pick([0, 1000]),
  }))
  const scenario: StateMachineScenario = {
    ...ordinary,
    faults: 1,
    faultModel: "byzantine",
    durationMs: DURATION_MS,
    deadlineMs: 10_000,
    checkpointEveryBatches: 3,
    dataShards: 0,
    liars: [],
    changes: [],
    upgrade: undefined,
    events: generateDelays(random),
    rollout: { fromMs: 0, restarts },
  }
  return withSurgeVoter(scenario, { copiedAfterMs: 0, loss: undefined })
}

/** Slows the disks of the voters that restart last, and pauses the surge voter for most of the time. */
function generateDelays(random: Random): ReadonlyArray<Fault> {
  const amount = 0.25 + random.real() / 4
  const disks = VOTERS.slice(1).map((target) => ({
    kind: "disk-slow",
    atMs: 0,
    durationMs: DURATION_MS,
    target,
    amount,
  }))
  const pauses = Array.from({ length: DURATION_MS / PAUSE_EVERY_MS - 2 }, (_, index) => ({
    kind: "pause",
    atMs: (index + 1) * PAUSE_EVERY_MS,
    durationMs: 0.9 * PAUSE_EVERY_MS,
    target: SURGE_VOTER,
    amount: 0,
  }))
  return [...disks, ...pauses]
}
