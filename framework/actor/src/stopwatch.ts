import type { Member } from "./actor-class.ts"

/** Measures how long commands take, without affecting their outcomes. */
export interface Stopwatch {
  /** Starts timing a command. Returns undefined if this command is not measured. */
  start(): Lap | undefined
}

/** Stops timing a command. `outcome` is its encoded outcome. */
export type Lap = (type: string, member: Member, outcome: Uint8Array) => void
