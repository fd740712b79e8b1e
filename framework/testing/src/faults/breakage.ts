import type { Random } from "../simulator/random.ts"

/** The ways in which the simulated log can violate its guarantees, to test that replicas detect it. */
export const BROKEN_LOGS = ["lost-tail", "lost-middle", "rewritten", "recreated", "fork"] as const
export type BrokenLog = (typeof BROKEN_LOGS)[number]

/** A scheduled violation of the log's guarantees. */
export interface Breakage {
  readonly kind: BrokenLog
  readonly atMs: number
  /** Index of the replica that reads different entries than the others, for kinds that affect one replica. */
  readonly target: number
  /** If true, the log rejects appends afterwards, so that no new entry can reveal the loss of old ones. */
  readonly sealed: boolean
}

export function drawBreakage(
  random: Random,
  { durationMs, replicas }: { readonly durationMs: number; readonly replicas: number },
): Breakage {
  return {
    kind: random.pick(BROKEN_LOGS),
    atMs: random.integer(durationMs / 4, (durationMs * 3) / 4),
    target: random.integer(0, replicas - 1),
    sealed: random.chance(0.3),
  }
}
