import type { LeaderlessOptions } from "@lockstep/replication"
import type { Limits } from "@lockstep/replication/leaderless"
import type { MultiMasterScenario } from "../../crdt/scenario.ts"

/** A run of the leaderless mode. `replicas` vote at first: n, or more. */
export interface LeaderlessScenario extends MultiMasterScenario {
  readonly setting: MultiMasterScenario["setting"] & Quorums & { readonly limits: Limits }
}

export type Quorums = Required<Omit<LeaderlessOptions, "conflicts">>

/** What such numbers promise. The protocol is not asked for that: it is judged by it. */
export function promisesOf({ n, r, w, sloppy }: Quorums): {
  readonly isFresh: boolean
  readonly isOrdered: boolean
} {
  const isFresh = r + w > n && !sloppy
  return { isFresh, isOrdered: isFresh && 2 * w > n }
}
