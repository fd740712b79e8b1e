import type { Random } from "../scheduler/random.ts"

/** The ways in which the simulated log can violate its guarantees, to test that replicas detect it. */
const BROKEN_LOG_KINDS = ["lost-tail", "lost-middle", "rewritten", "recreated", "fork"] as const
export type BrokenLogKind = (typeof BROKEN_LOG_KINDS)[number]

/** A scheduled violation of the log's guarantees. */
export interface BrokenLogFault {
  readonly kind: BrokenLogKind
  readonly atMs: number
  /**
   * Index of the replica that reads different log entries than the other replicas. Used only by the fault
   * kinds that affect a single replica.
   */
  readonly target: number
  /**
   * If true, the log rejects all appends after this fault. Replicas then have to detect lost entries without
   * the help of any new entry.
   */
  readonly sealed: boolean
}

export function generateBrokenLogFault(
  random: Random,
  { durationMs, replicas }: { readonly durationMs: number; readonly replicas: number },
): BrokenLogFault {
  return {
    kind: random.pick(BROKEN_LOG_KINDS),
    atMs: random.integer(durationMs / 4, (durationMs * 3) / 4),
    target: random.integer(0, replicas - 1),
    sealed: random.chance(0.3),
  }
}
