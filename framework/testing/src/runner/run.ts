import { Findings, operationHistoryOfRun } from "../world-checks/findings.ts"
import type { RuleFailure, CheckReport } from "../checkers/check-report.ts"
import type { Operation } from "../checkers/history.ts"
import { generateScenario, SIMULATED_MODES, simulatedModeOf } from "../modes/index.ts"
import type { Scenario, ScenarioConstraints } from "../scenario/scenario.ts"
import { findUnrepairedDamage } from "../simulator/cold-damage.ts"
import { Simulation } from "../simulator/simulation.ts"
import type { World } from "../simulator/world.ts"
import { TABLE_WORKLOADS } from "../workloads/tables.ts"
import { TRANSACTION_WORKLOADS } from "../workloads/transactions.ts"
import type { Workload } from "../workloads/workload.ts"
import { WORKLOADS } from "../workloads/workloads.ts"

/** The result of running and checking one scenario. */
export interface SimulationResult {
  readonly scenario: Scenario
  readonly judgement: CheckReport
  readonly failures: ReadonlyArray<RuleFailure>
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
export function runScenario(
  scenario: Scenario,
  workload: Workload = workloadNamed(scenario.workload),
): SimulationResult {
  const mode = simulatedModeOf(scenario.mode)
  const simulation = new Simulation(scenario, workload, mode)
  simulation.run()
  const { schedule } = simulation
  const worlds = [simulation, ...(simulation.modeRun.neighbours ?? [])]
  const findings = new Findings()
  findings.report(
    "a stored checkpoint has exactly the pages of its actors",
    worlds.flatMap(({ disks }) => disks.flatMap(({ pages }) => pages?.faults ?? [])),
  )
  findings.report("a replica repairs the damage in its checkpoint", worlds.flatMap(findUnrepairedDamage))
  const report = mode.check(simulation.modeRun)
  const judgement = { ...report, failures: [...findings.failures, ...report.failures] }
  return {
    scenario,
    judgement,
    failures: judgement.failures,
    traceHash: schedule.traceHash,
    virtualMs: schedule.nowMs,
    entries: worlds.reduce((sum, { log }) => sum + log.entries().length, 0),
    faults: faultCountsOf(worlds),
    operations: () => operationHistoryOfRun(simulation),
    story: () => mode.explainFailure(simulation.modeRun),
  }
}

/** Generates a scenario from a seed and runs it. */
export function runSeed(seed: number, limits?: ScenarioConstraints): SimulationResult {
  return runScenario(generateScenario(seed, limits))
}

export function workloadNamed(name: string): Workload {
  const all = [
    ...WORKLOADS,
    ...TABLE_WORKLOADS,
    ...TRANSACTION_WORKLOADS,
    ...SIMULATED_MODES.flatMap((mode) => ("workloads" in mode ? mode.workloads : [])),
  ]
  const found = all.find((workload) => workload.name === name)
  if (found !== undefined) return found
  throw new RangeError(
    `Unknown workload "${name}". Available workloads: ${all.map((known) => known.name).join(", ")}`,
  )
}

function faultCountsOf(worlds: ReadonlyArray<World>): Readonly<Record<string, number>> {
  const counts: Record<string, number> = {}
  const count = (kind: string, times = 1): void => {
    if (times > 0) counts[kind] = (counts[kind] ?? 0) + times
  }
  for (const { scenario, faults, network, operator, replicas } of worlds) {
    const { changes, brokenLog } = scenario
    for (const [kind, times] of Object.entries(faults)) count(kind, times)
    for (const { kind } of changes) count(`membership: ${kind}`)
    if (brokenLog !== undefined) count(`log: ${brokenLog.kind}`)
    for (const { scrubs } of replicas) count("page: repaired by the scrubber", scrubs.Repaired)
    count("message lost", network.counts.lost)
    count("message doubled", network.counts.doubled)
    count("message cut off", network.counts.cut)
    count("membership changed", operator.changes)
  }
  return counts
}
