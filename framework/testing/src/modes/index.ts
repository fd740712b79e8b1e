import { leaderlessMode } from "./leaderless/mode.ts"
import type { SimulatedMode } from "../simulator/mode.ts"
import { multiMasterMode } from "./multi-master/mode.ts"
import { primaryBackupMode } from "./primary-backup/mode.ts"
import { primaryBackupMovesMode } from "./primary-backup/moves.ts"
import { primaryBackupSplitsMode } from "./primary-backup/splits/mode.ts"
import type { Scenario, ScenarioConstraints } from "../scenario/scenario.ts"
import { tableWorkloadNameOf, withTables } from "../scenario/tables.ts"
import { transactionWorkloadNameOf, withTransactions } from "../scenario/transactions.ts"
import { withUnmountedDisks } from "../scenario/unmounted-disks.ts"
import { linkedGroupsMode } from "./state-machine/linked/mode.ts"
import { stateMachineMode } from "./state-machine/mode.ts"
import { movesMode } from "./state-machine/moves.ts"
import { newBuildsMode } from "./state-machine/new-builds.ts"
import { serviceMode } from "./state-machine/service.ts"
import { slowCutoverMode } from "./state-machine/slow-cutover.ts"
import { splitsMode } from "./state-machine/splits/mode.ts"
import { valuesMode } from "./state-machine/values.ts"
import { workflowsMode } from "./state-machine/workflows/mode.ts"

/** The replication modes that the simulator supports, and the simulations of linked groups, workflows, builds, moves and splits. */
export const SIMULATED_MODES = [
  stateMachineMode,
  primaryBackupMode,
  multiMasterMode,
  leaderlessMode,
  linkedGroupsMode,
  workflowsMode,
  newBuildsMode,
  slowCutoverMode,
  serviceMode,
  valuesMode,
  movesMode,
  primaryBackupMovesMode,
  splitsMode,
  primaryBackupSplitsMode,
] as const satisfies ReadonlyArray<SimulatedMode>

export function simulatedModeOf(kind: string): SimulatedMode {
  const found = SIMULATED_MODES.find((mode) => mode.kind === kind)
  if (found !== undefined) return found
  throw new RangeError(
    `The simulator does not support the mode "${kind}". Supported modes: ${SIMULATED_MODES.map((known) => known.kind).join(", ")}`,
  )
}

/**
 * Generates a scenario from a seed. Rates and fault kinds vary by seed, so that each kind occurs both alone
 * and in combination with others.
 */
export function generateScenario(seed: number, limits: ScenarioConstraints = {}): Scenario {
  const mode = simulatedModeOf(limits.mode ?? SIMULATED_MODES[0].kind)
  if (limits.transactions === true) {
    const scenario = mode.generate(seed, { workload: transactionWorkloadNameOf(seed), ...limits })
    return withTransactions(
      limits.tables === true || !("groups" in scenario) ? withTables(scenario) : scenario,
    )
  }
  if (limits.tables === true)
    return withTables(
      generateScenario(seed, { workload: tableWorkloadNameOf(seed), ...limits, tables: false }),
    )
  if (limits.unmounted !== true) return mode.generate(seed, limits)
  const scenario = mode.generate(seed, { ...limits, purpose: "survive" })
  return withUnmountedDisks(scenario, mode.replication(scenario).replicas)
}
