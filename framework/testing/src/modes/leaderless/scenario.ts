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
 * Returns the consistency guarantees that the quorum settings provide. `isFresh` means that every read quorum
 * overlaps every write quorum. `isOrdered` means that write quorums also overlap each other. This function
 * shares no code with the protocol, because the simulator uses it to check the protocol.
 */
export function quorumGuaranteesOf({ n, r, w, sloppy }: QuorumSettings): {
  readonly isFresh: boolean
  readonly isOrdered: boolean
} {
  const isFresh = r + w > n && !sloppy
  return { isFresh, isOrdered: isFresh && 2 * w > n }
}
