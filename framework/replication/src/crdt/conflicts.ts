import { DEFAULT_CLOCK_ERROR_MS } from "./clock.ts"

/** Policy for resolving concurrent writes to one actor. Create one with `lastWriteWins()` or `crdt()`. */
export type Conflicts =
  /** Fields are plain values. For each field, the assignment with the latest timestamp wins. */
  | { readonly kind: "last-write-wins"; readonly clockErrorMs: number }
  /** Fields are CRDTs, such as `PNCounter` and `ORSet`, which merge concurrent writes. */
  | { readonly kind: "crdt"; readonly clockErrorMs: number }

/** Options of `lastWriteWins()` and `crdt()` that set how far apart the replicas' clocks may be. */
export interface ClockOptions {
  /**
   * Maximum expected offset between two replicas' clocks, in milliseconds. A clock that is further ahead is
   * reported. Default: 500.
   */
  readonly clockErrorMs?: number
}

/**
 * Conflict policy for plain fields: among concurrent assignments to a field, the one with the latest
 * timestamp wins. Under `multiMaster`, the losing assignments are reported as `overwritten` events.
 *
 * @example
 * ```ts
 * import { lastWriteWins, leaderless } from "lockstep"
 *
 * export const mode = leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })
 * ```
 */
export function lastWriteWins(options: ClockOptions = {}): Conflicts {
  return { kind: "last-write-wins", clockErrorMs: clockErrorOf(options) }
}

/**
 * Conflict policy that merges concurrent writes. Every field must be a CRDT: `PNCounter`, `ORSet`, `ORMap`,
 * `MVRegister`, `LWWRegister` or `EWFlag`.
 *
 * @example
 * ```ts
 * import { crdt, leaderless } from "lockstep"
 *
 * export const mode = leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })
 * ```
 */
export function crdt(options: ClockOptions = {}): Conflicts {
  return { kind: "crdt", clockErrorMs: clockErrorOf(options) }
}

function clockErrorOf({ clockErrorMs = DEFAULT_CLOCK_ERROR_MS }: ClockOptions): number {
  if (Number.isFinite(clockErrorMs) && clockErrorMs > 0) return clockErrorMs
  throw new RangeError(`\`clockErrorMs\` must be a positive number of milliseconds, but is ${clockErrorMs}.`)
}
