import { CLOCK_ERROR_MS } from "./clock.ts"

/** What becomes of what several replicas do to one actor at a time. */
export type Conflicts =
  /** Fields are plain values; of each, the assignment with the latest time counts. */
  | { readonly kind: "last-write-wins"; readonly clockErrorMs: number }
  /** Fields are converging types, such as `PNCounter` and `ORSet`: nothing is lost. */
  | { readonly kind: "crdt"; readonly clockErrorMs: number }

/** How far replicas may trust each other's clocks. */
export interface ClockOptions {
  /** By how much the clocks of two replicas may differ, milliseconds. A clock further ahead is reported. Default: 500. */
  readonly clockErrorMs?: number
}

/** Of several assignments to a field, the one with the latest time counts, whichever replica made it. The others are told to operators. */
export function lastWriteWins(options: ClockOptions = {}): Conflicts {
  return { kind: "last-write-wins", clockErrorMs: clockErrorOf(options) }
}

/** Fields are converging types, which keep what all replicas did: `PNCounter`, `ORSet`, `ORMap`, `MVRegister`, `LWWRegister`, `EWFlag`. */
export function crdt(options: ClockOptions = {}): Conflicts {
  return { kind: "crdt", clockErrorMs: clockErrorOf(options) }
}

function clockErrorOf({ clockErrorMs = CLOCK_ERROR_MS }: ClockOptions): number {
  if (Number.isFinite(clockErrorMs) && clockErrorMs > 0) return clockErrorMs
  throw new RangeError(`clockErrorMs is ${clockErrorMs}, and must be a number of milliseconds above 0`)
}
