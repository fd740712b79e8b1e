import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { isReplicaFault } from "../../scenario/membership.ts"
import { Random } from "../../scheduler/random.ts"
import { generateStateMachineScenario } from "./generate.ts"
import { stateMachineMode } from "./mode.ts"
import { BUILD_NUMBERS, withCorruptedVoter } from "./rollout.ts"
import { MEMORY_BIT_FLIP_FAULT, type PlannedRestart, type StateMachineScenario } from "./scenario.ts"
import { maybeAddSurgeVoter } from "./surge.ts"

/**
 * State machine worlds whose code changes from the log's first entry on. A careless first day, on which replicas come
 * and go with any build, is followed by orderly rollouts and rollbacks.
 */
export const newBuildsMode: typeof stateMachineMode = {
  ...stateMachineMode,
  kind: "new-builds",
  generate: generateNewBuildsScenario,
}

function generateNewBuildsScenario(seed: number, limits: ScenarioConstraints): StateMachineScenario {
  const random = new Random(`new builds ${seed}`)
  const ordinary = generateStateMachineScenario(seed, { ...limits, purpose: "survive", oneBuild: true })
  const { faults, faultModel } = ordinary
  const voters = Array.from({ length: faults * (faultModel === "crash" ? 1 : 2) + 1 }, (_, i) => i)
  const restart = (replica: number, build: number, meanMs: number): PlannedRestart => ({
    replica,
    build,
    how: random.pick(["drained", "killed"] as const),
    isLost: false,
    downMs: random.exponential(meanMs),
    pauseMs: random.exponential(meanMs),
  })
  const firstDayMs = random.pick([3, 15, 100])
  const firstDay = Array.from({ length: random.integer(0, 6) }, () => ({
    ...restart(random.pick(voters), random.pick(BUILD_NUMBERS), firstDayMs),
    isHasty: true,
  }))
  const rollouts = random
    .pick([[1], [1, 0], [1, 2], [1, 0, 1], [2, 1, 2]])
    .flatMap((build) => random.shuffle(voters).map((replica) => restart(replica, build, 200)))
  const scenario: StateMachineScenario = {
    ...ordinary,
    // A lost announcement or attestation is repeated after seconds, and calls must also run between the restarts.
    durationMs: ordinary.durationMs + (ordinary.network.loss >= 0.1 ? 10_000 : 0),
    checkpointEveryBatches: random.pick([3, 10, 30]),
    dataShards: 0,
    spares: 0,
    changes: [],
    upgrade: undefined,
    // a restarting replica uses up one fault
    liars: ordinary.liars.filter(({ heirOf }) => heirOf === undefined).slice(0, faults - 1),
    events: ordinary.events.filter((event) => !isReplicaFault(event) && event.kind !== MEMORY_BIT_FLIP_FAULT),
    rollout: {
      fromMs: random.exponential(firstDayMs),
      widerBuild: random.pick([undefined, ...BUILD_NUMBERS]),
      restarts: [...firstDay, ...rollouts],
    },
  }
  return withCorruptedVoter(firstDay.length === 0 ? maybeAddSurgeVoter(scenario) : scenario)
}
