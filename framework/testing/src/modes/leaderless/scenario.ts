import type { LeaderlessOptions } from "@lockstep/replication"
import type { LeaderlessLimits } from "@lockstep/replication/leaderless"
import type { CrdtScenario } from "../../crdt/scenario.ts"

/** A scenario for the leaderless mode. `setting.replicas` is the initial number of voters, at least n. */
export interface LeaderlessScenario extends CrdtScenario {
  readonly setting: CrdtScenario["setting"] & QuorumSettings & { readonly limits: LeaderlessLimits }
}

export type QuorumSettings = Required<Omit<LeaderlessOptions, "conflicts">>

/**
 * Returns the guarantees that these quorum sizes give. Deliberately computed without the protocol's code,
 * which is checked against them.
 */
export function guaranteesOf({ n, r, w, sloppy }: QuorumSettings): {
  readonly isFresh: boolean
  readonly isOrdered: boolean
} {
  const isFresh = r + w > n && !sloppy
  return { isFresh, isOrdered: isFresh && 2 * w > n }
}
