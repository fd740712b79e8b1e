import type { LeaderlessOptions } from "@lockstep/replication"
import type { LeaderlessLimits } from "@lockstep/replication/leaderless"
import type { CrdtScenario } from "../../crdt/scenario.ts"

/**
 * A simulation scenario for the leaderless mode. `setting.replicas` is the initial number of voters, which is
 * at least the replication factor `setting.n`.
 */
export interface LeaderlessScenario extends CrdtScenario {
  readonly setting: CrdtScenario["setting"] & QuorumSettings & { readonly limits: LeaderlessLimits }
}

export type QuorumSettings = Required<Omit<LeaderlessOptions, "conflicts">>

/**
 * Returns the consistency guarantees that the quorum settings provide. `isFresh` is true if every read quorum
 * overlaps every write quorum. `isOrdered` is true if, in addition, any two write quorums overlap. This
 * function shares no code with the replication protocol, so that a bug in the protocol cannot also hide in
 * the checker.
 */
export function quorumGuaranteesOf({ n, r, w, sloppy }: QuorumSettings): {
  readonly isFresh: boolean
  readonly isOrdered: boolean
} {
  const isFresh = r + w > n && !sloppy
  return { isFresh, isOrdered: isFresh && 2 * w > n }
}
