import { apply } from "./apply/command.ts"
import { dev } from "./dev/command.ts"
import { doctor } from "./doctor/command.ts"
import { keys } from "./keys/command.ts"
import { render, truncate } from "./render/command.ts"
import { status } from "./status/command.ts"
import { upgrade } from "./upgrade/command.ts"

/** In the order in which they are needed. Each has a folder, whose `command.ts` says how it is called. */
export const VERBS = [dev, keys, render, apply, upgrade, status, doctor, truncate] as const
