/** The state of a correct replica at the end of a run, after all messages have arrived. */
export interface ReplicaFinalState {
  readonly replica: string
  readonly applied: number
  readonly chain: string
  readonly stateDigest: string
}

/**
 * Checks that all replicas have executed the whole log and have the same hash chain and state. Pass only
 * correct replicas, after all faults have healed. Returns one message per violation.
 *
 * @example
 * ```ts
 * import { checkConvergence } from "lockstep/testing"
 *
 * const r0 = { replica: "r0", applied: 7, chain: "9f2c", stateDigest: "41d0" }
 * const r1 = { ...r0, replica: "r1" }
 * console.log(checkConvergence([r0, r1], { lastSeq: 7 })) // []
 * ```
 */
export function checkConvergence(
  replicas: ReadonlyArray<ReplicaFinalState>,
  log: { readonly lastSeq: number },
): ReadonlyArray<string> {
  const behind = replicas.filter(({ applied }) => applied !== log.lastSeq)
  const [first] = replicas
  const different = replicas.filter(
    ({ chain, stateDigest }) => chain !== first?.chain || stateDigest !== first.stateDigest,
  )
  return [
    ...behind.map(
      ({ replica, applied }) =>
        `${replica} has applied the log up to position ${applied}, but the log ends at ${log.lastSeq}`,
    ),
    ...different.map(
      ({ replica }) => `${replica} has a different log hash chain or state digest than ${first?.replica}`,
    ),
  ]
}
