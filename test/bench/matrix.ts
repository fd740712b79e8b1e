import type { LogSetup } from "./log-servers.ts"

/** The number of concurrent calls, and of keys that they use. */
export interface Load {
  readonly open: number
  readonly keys: number
}

/** A log setup, and the loads under which contenders are compared on it. */
export interface MatrixRow {
  readonly name: string
  readonly log: LogSetup
  readonly loads: ReadonlyArray<Load>
}

const OPEN = [1, 64, 1000, 4096]
const KEYS_MAX = 1000
const overKeys = OPEN.map((open): Load => ({ open, keys: KEYS_MAX }))

/**
 * The cells that are measured. Only the first log setup has single-key loads, because contention for an actor
 * does not depend on the log.
 */
export const MATRIX: readonly [MatrixRow, ...ReadonlyArray<MatrixRow>] = [
  {
    name: "one copy, sync always",
    log: { copies: 1, sync: "always" },
    loads: [...overKeys, ...OPEN.map((open): Load => ({ open, keys: 1 }))],
  },
  { name: "one copy, sync by default", log: { copies: 1, sync: "default" }, loads: overKeys },
  { name: "three copies, sync always", log: { copies: 3, sync: "always" }, loads: overKeys },
  { name: "three copies, sync by default", log: { copies: 3, sync: "default" }, loads: overKeys },
]

export const KEYS: ReadonlyArray<string> = Array.from({ length: KEYS_MAX }, (_, i) => `key-${i}`)
