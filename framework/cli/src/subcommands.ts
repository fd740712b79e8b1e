import { actorsCommand } from "./actors/command.ts"
import { applyCommand } from "./apply/command.ts"
import { backupCommand } from "./backup/command.ts"
import { buildCommand } from "./build/command.ts"
import { callCommand } from "./call/command.ts"
import { channelsCommand, deadLettersCommand } from "./channels/command.ts"
import { compactCommand } from "./compact/command.ts"
import { contractCommand } from "./contract/command.ts"
import { editCommand, exportCommand, importCommand, sqlCommand } from "./data/command.ts"
import { devCommand } from "./dev/command.ts"
import { doctorCommand } from "./doctor/command.ts"
import { gatewayCommand } from "./gateway/command.ts"
import { initCommand } from "./init/command.ts"
import { inspectCommand } from "./inspect/command.ts"
import { keysCommand, permissionsCommand } from "./keys/command.ts"
import { renderCommand, truncateCommand } from "./render/command.ts"
import { rescueCommand } from "./earlier/rescue-command.ts"
import { restoreCommand } from "./restore/command.ts"
import { runsCommand } from "./runs/command.ts"
import { skipCommand } from "./skip/command.ts"
import { statusCommand } from "./status/command.ts"
import { upgradeCommand } from "./upgrade/command.ts"

/**
 * The subcommands, in the order in which a user needs them. Each is defined in the `command.ts` of its
 * folder.
 */
export const SUBCOMMANDS = [
  initCommand,
  devCommand,
  callCommand,
  actorsCommand,
  runsCommand,
  contractCommand,
  keysCommand,
  permissionsCommand,
  buildCommand,
  renderCommand,
  applyCommand,
  gatewayCommand,
  upgradeCommand,
  statusCommand,
  inspectCommand,
  doctorCommand,
  skipCommand,
  channelsCommand,
  deadLettersCommand,
  sqlCommand,
  exportCommand,
  importCommand,
  editCommand,
  backupCommand,
  restoreCommand,
  rescueCommand,
  compactCommand,
  truncateCommand,
] as const
