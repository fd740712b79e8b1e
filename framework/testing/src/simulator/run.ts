import { operationsOf } from "../checkers/findings.ts"
import type { Failure, Judgement } from "../checkers/judgement.ts"
import type { Operation } from "../checkers/history.ts"
import { drawScenario, SIMULATED_MODES, simulatedMode } from "../modes/index.ts"
import type { Scenario, ScenarioLimits } from "./scenario.ts"
import { Simulation } from "./simulation.ts"
import type { Workload } from "../workloads/workload.ts"
import { WORKLOADS } from "../workloads/workloads.ts"

/** The result of running and checking one scenario. */
export interface Run {
  readonly scenario: Scenario
  readonly judgement: Judgement
  readonly failures: ReadonlyArray<Failure>
  /** Hash of all simulated events. The simulator is deterministic, so equal scenarios give equal hashes. */
  readonly traceHash: string
  readonly virtualMs: number
  readonly entries: number
  /** Number of injected faults by kind. */
  readonly faults: Readonly<Record<string, number>>
  readonly operations: () => ReadonlyArray<Operation>
  /** Describes the calls that led to the first failure, and the actor's resulting state. */
  readonly story: () => ReadonlyArray<string>
}

/** Runs and checks one scenario. The same scenario always gives the same result. */
export function runScenario(scenario: Scenario, workload: Workload = workloadNamed(scenario.workload)): Run {
  const mode = simulatedMode(scenario.mode)
  const simulation = new Simulation(scenario, workload, mode)
  simulation.run()
  const judgement = mode.judge(simulation.part)
  const { schedule, log } = simulation
  return {
    scenario,
    judgement,
    failures: judgement.failures,
    traceHash: schedule.traceHash,
    virtualMs: schedule.nowMs,
    entries: log.entries().length,
    faults: faultsOf(simulation),
    operations: () => operationsOf(simulation),
    story: () => mode.story(simulation.part),
  }
}

/** Generates a scenario from a seed and runs it. */
export function runSeed(seed: number, limits?: ScenarioLimits): Run {
  return runScenario(drawScenario(seed, limits))
}

export function workloadNamed(name: string): Workload {
  const all = [
    ...WORKLOADS,
    ...SIMULATED_MODES.flatMap((mode) => ("workloads" in mode ? mode.workloads : [])),
  ]
  const found = all.find((workload) => workload.name === name)
  if (found !== undefined) return found
  throw new RangeError(
    `Unknown workload "${name}". Available workloads: ${all.map((known) => known.name).join(", ")}`,
  )
}

function faultsOf({ scenario, faults, network, operator }: Simulation): Readonly<Record<string, number>> {
  const { changes, brokenLog } = scenario
  const counts: Record<string, number> = { ...faults }
  const count = (kind: string, times = 1): void => {
    if (times > 0) counts[kind] = (counts[kind] ?? 0) + times
  }
  for (const { kind } of changes) count(`membership: ${kind}`)
  if (brokenLog !== undefined) count(`log: ${brokenLog.kind}`)
  count("message lost", network.counts.lost)
  count("message doubled", network.counts.doubled)
  count("message cut off", network.counts.cut)
  count("membership changed", operator.changes)
  return counts
}
