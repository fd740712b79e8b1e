import { keys } from "./keys/command.ts"

/** In the order in which they are needed. Each has a folder, whose `command.ts` says how it is called. */
export const VERBS = [keys] as const
