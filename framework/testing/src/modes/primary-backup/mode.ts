import { primaryBackup } from "@lockstep/replication"
import type { SimulatedMode } from "../../simulator/mode.ts"
import { drawPrimaryBackup } from "./draw.ts"
import { judgePrimary } from "./judgement.ts"
import { PrimaryBackupRun } from "./run.ts"
import { optionsOf, type PrimaryBackupScenario } from "./scenario.ts"

export const primaryBackupMode: SimulatedMode<PrimaryBackupScenario, PrimaryBackupRun> = {
  kind: "primary-backup",
  draw: drawPrimaryBackup,
  smaller,
  replication: ({ setting }) => primaryBackup(optionsOf(setting)),
  join: (world, random) => new PrimaryBackupRun(world, random),
  judge: judgePrimary,
  story: () => [],
}

function* smaller(scenario: PrimaryBackupScenario): Generator<PrimaryBackupScenario> {
  const { setting } = scenario
  for (const rate of ["lingering", "maxStalenessMs"] as const)
    if (setting[rate] > 0) yield { ...scenario, setting: { ...setting, [rate]: 0 } }
}
