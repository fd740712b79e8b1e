import { simulatedModeOf } from "../modes/index.ts"
import { type SimulationResult, runScenario } from "./run.ts"
import type { Scenario } from "../scenario/scenario.ts"
import { shrinkByRemovingChunks } from "../scenario/remove-chunks.ts"
import type { Workload } from "../workloads/workload.ts"

/**
 * Minimises the scenario of a failing run. Returns the result of running the smallest scenario found that
 * still violates at least one of the originally violated rules.
 *
 * The search removes faults first, then clients, then operations, and tries the largest reductions first. It
 * stops when every smaller scenario passes, or after `runsMax` runs (default: 300).
 */
export function shrinkScenario(
  failing: SimulationResult,
  options: { readonly workload?: Workload; readonly runsMax?: number } = {},
): SimulationResult {
  const { runsMax = 300 } = options
  const rules = new Set(failing.failures.map(({ rule }) => rule))
  let smallest = failing
  let runs = 0
  for (let found = true; found && runs < runsMax;) {
    found = false
    for (const scenario of shrinkCandidates(smallest.scenario)) {
      if (runs++ >= runsMax) break
      const run = runScenario(scenario, options.workload)
      if (!run.failures.some(({ rule }) => rules.has(rule))) continue
      smallest = run
      found = true
      break
    }
  }
  return smallest
}

/** Generates smaller variants of a scenario, largest reduction first. */
function* shrinkCandidates(scenario: Scenario): Generator<Scenario> {
  yield* shrinkByRemovingChunks(scenario.events, (events) => ({ ...scenario, events }))
  yield* shrinkByRemovingChunks(scenario.changes, (changes) => ({ ...scenario, changes }))
  yield* simulatedModeOf(scenario.mode).shrinkCandidates(scenario)
  const { network } = scenario
  for (const rate of ["loss", "duplication", "straggling"] as const)
    if (network[rate] > 0) yield { ...scenario, network: { ...network, [rate]: 0 } }
  if (scenario.clients > 1) yield { ...scenario, clients: scenario.clients - 1 }
  if (scenario.callersPerClient > 1) yield { ...scenario, callersPerClient: scenario.callersPerClient - 1 }
  for (const share of [0.5, 0.9])
    if (scenario.operations > 4) yield { ...scenario, operations: Math.floor(scenario.operations * share) }
  if (scenario.durationMs > 2000)
    yield {
      ...scenario,
      durationMs: Math.floor(scenario.durationMs / 2),
      operations: Math.ceil(scenario.operations / 2),
      events: scenario.events.filter(({ atMs }) => atMs < scenario.durationMs / 2),
      changes: scenario.changes.filter(({ atMs }) => atMs < scenario.durationMs / 2),
    }
}
