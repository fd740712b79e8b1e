import { leaderlessMode } from "./leaderless/mode.ts"
import type { SimulatedMode } from "../simulator/mode.ts"
import { multiMasterMode } from "./multi-master/mode.ts"
import { primaryBackupMode } from "./primary-backup/mode.ts"
import type { Scenario, ScenarioLimits } from "../simulator/scenario.ts"
import { stateMachineMode } from "./state-machine/mode.ts"

/** Ways to replicate that are simulated. */
export const SIMULATED_MODES = [
  stateMachineMode,
  primaryBackupMode,
  multiMasterMode,
  leaderlessMode,
] as const satisfies ReadonlyArray<SimulatedMode>

export function simulatedMode(kind: string): SimulatedMode {
  const found = SIMULATED_MODES.find((mode) => mode.kind === kind)
  if (found !== undefined) return found
  throw new RangeError(
    `the mode ${kind} is not simulated; there are ${SIMULATED_MODES.map((known) => known.kind).join(", ")}`,
  )
}

/** Draws a run: rates and faults differ from seed to seed, so that each kind is sometimes alone and sometimes in company. */
export function drawScenario(seed: number, limits: ScenarioLimits = {}): Scenario {
  return simulatedMode(limits.mode ?? SIMULATED_MODES[0].kind).draw(seed, limits)
}
