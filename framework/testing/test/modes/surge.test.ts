import { describe, expect, it } from "vitest"
import { generateStateMachineScenario } from "../../src/modes/state-machine/generate.ts"
import { stateMachineMode } from "../../src/modes/state-machine/mode.ts"
import type { StateMachineScenario } from "../../src/modes/state-machine/scenario.ts"
import { withSurgeVoter } from "../../src/modes/state-machine/surge.ts"
import { workloadNamed } from "../../src/runner/run.ts"
import { generateSessionLimits } from "../../src/scenario/session-limits.ts"
import { Simulation } from "../../src/simulator/simulation.ts"

const START_MS = 15_000

/** A rolling restart without faults, in which every process takes `START_MS` to start. */
function slowRollout(faults: number, order: ReadonlyArray<number>): StateMachineScenario {
  const restart = { build: 1, how: "drained", isLost: false, downMs: START_MS, pauseMs: 100 } as const
  return {
    ...generateStateMachineScenario(1, { purpose: "survive", workload: "counter", oneBuild: true }),
    faults,
    faultModel: "byzantine",
    clients: 2,
    callersPerClient: 1,
    operations: 250,
    durationMs: (order.length + 1) * START_MS,
    deadlineMs: 60_000,
    network: { delayMeanMs: 1, loss: 0, duplication: 0, straggling: 0 },
    sessionLimits: generateSessionLimits(1, undefined),
    checkpointEveryBatches: 10,
    truncationMargin: 0,
    dataShards: 0,
    spares: 0,
    liars: [],
    events: [],
    changes: [],
    upgrade: undefined,
    rollout: { fromMs: 5000, restarts: order.map((replica) => ({ ...restart, replica })) },
  }
}

function longestCallMs(scenario: StateMachineScenario): number {
  const simulation = new Simulation(scenario, workloadNamed("counter"), stateMachineMode)
  simulation.run()
  expect(stateMachineMode.check(simulation.modeRun).failures).toEqual([])
  expect(simulation.modeRun.rollout?.done).toBe(scenario.rollout?.restarts.length)
  expect(simulation.operator.stated.voters).toEqual(simulation.genesis.voters)
  return Math.max(...simulation.records.map((call) => (call.returnedAtMs ?? Infinity) - call.calledAtMs))
}

describe("a rolling restart with slow process starts", () => {
  it("makes calls wait for one start", () => {
    expect(longestCallMs(slowRollout(1, [0, 1, 2]))).toBeGreaterThan(START_MS - 1000)
  })

  it.each([
    [1, [0, 1, 2]],
    [1, [1, 2, 0]],
    [2, [4, 3, 2, 1, 0]],
  ])("does not with a surge voter (%i faults, order %j)", (faults, order) => {
    const scenario = withSurgeVoter(slowRollout(faults, order), { copiedAfterMs: 50, loss: undefined })
    expect(longestCallMs(scenario)).toBeLessThan(400)
  })
})
