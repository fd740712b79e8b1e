import type { LeaderlessOptions } from "@lockstep/replication"
import type { Limits } from "@lockstep/replication/leaderless"
import type { MultiMasterScenario } from "../../crdt/scenario.ts"

/** A scenario for the leaderless mode. `setting.replicas` is the initial number of voters, at least n. */
export interface LeaderlessScenario extends MultiMasterScenario {
  readonly setting: MultiMasterScenario["setting"] & Quorums & { readonly limits: Limits }
}

export type Quorums = Required<Omit<LeaderlessOptions, "conflicts">>

/**
 * Returns the guarantees that these quorum sizes give. Deliberately computed without the protocol's code,
 * which is checked against them.
 */
export function promisesOf({ n, r, w, sloppy }: Quorums): {
  readonly isFresh: boolean
  readonly isOrdered: boolean
} {
  const isFresh = r + w > n && !sloppy
  return { isFresh, isOrdered: isFresh && 2 * w > n }
}
