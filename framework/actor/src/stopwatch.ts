import type { ActorMethod } from "./actor-class.ts"

/** Measures how long commands take, without affecting their outcomes. */
export interface Stopwatch {
  /** Starts timing a command. Returns undefined if this command is not measured. */
  start(): FinishTiming | undefined
}

/** Stops timing a command. `outcome` is its encoded outcome. */
export type FinishTiming = (type: string, member: ActorMethod, outcome: Uint8Array) => void
