import { apply } from "./apply/command.ts"
import { dev } from "./dev/command.ts"
import { doctor } from "./doctor/command.ts"
import { keys } from "./keys/command.ts"
import { render, truncate } from "./render/command.ts"
import { status } from "./status/command.ts"
import { upgrade } from "./upgrade/command.ts"

/**
 * The subcommands, in the order in which a user needs them. Each is defined in the `command.ts` of its
 * folder.
 */
export const VERBS = [dev, keys, render, apply, upgrade, status, doctor, truncate] as const
