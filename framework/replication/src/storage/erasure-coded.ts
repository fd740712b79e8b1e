import { ErasureCode } from "@lockstep/core"

/** The parameters of an erasure code for checkpoints, as returned by `erasureCoded()`. */
export interface Coding {
  /** Number of shards needed to restore a checkpoint. */
  readonly data: number
  /** Number of shards that may be missing or corrupt. */
  readonly parity: number
}

/**
 * Stores checkpoints as Reed–Solomon shards, one per replica, instead of a whole copy on each. Any `data` of
 * the `data` + `parity` shards restore a checkpoint, and all disks together hold (data + parity) / data times
 * the state. (Reed and Solomon 1960; Plank 1997.)
 *
 * The costs: a restarted replica needs `data` shards, counting its own, to recover its state. All actors stay
 * in memory. The log is truncated only behind checkpoints of which `data` + f shards are on disk.
 *
 * Throws RangeError if `data` is less than 2, or the numbers do not form a valid code.
 *
 * @example
 * ```ts
 * import { erasureCoded, stateMachine } from "lockstep"
 *
 * // 5 replicas; any 3 shards restore a checkpoint
 * const mode = stateMachine({
 *   faults: 2,
 *   faultModel: "byzantine",
 *   checkpoints: erasureCoded({ data: 3, parity: 2 }),
 * })
 * ```
 */
export function erasureCoded(options: { readonly data: number; readonly parity: number }): Coding {
  const { data, parity } = new ErasureCode(options)
  if (data < 2)
    throw new RangeError(
      `\`data\` (${data}) must be at least 2. To store a full checkpoint on every replica instead of erasure-coded shards, omit the \`checkpoints\` option.`,
    )
  return Object.freeze({ data, parity })
}
