import type { ReplicaId } from "@lockstep/core"
import type { PartitionState } from "./partition-state.ts"

/** One of this replica's uncertified checkpoints, which all the compared peers have attested too. */
export interface PeerComparison {
  /** The number of peers with the same state. */
  readonly agreeing: number
  /** Whether the replica has replayed the checkpoint's entries, or restored it, instead of executing them live. */
  readonly isReplayed: boolean
  /** Whether the replica has computed the checkpoint in a replay that began at a certified state. */
  readonly isRecomputed: boolean
}

/**
 * Decides how a voter ends a stalemate. While voters are stopped or run another build, each result and each switch of
 * builds needs a certificate from the few that execute. One corrupted state among them would stop the group for good.
 *
 * - `"recompute"`: The voters disagree, and nobody can tell whose state is wrong. Each executes the entries after the
 *   last certified checkpoint again, which heals a passing corruption. A voter does so once for each disagreement.
 * - `"trust"`: The voter has rebuilt its state, but too few others execute to end its probation. It agrees with f of
 *   them, so their certificate includes a correct voter even if this one is still faulty.
 *
 * `compareWith` returns the comparisons in the order of the log.
 */
export function stalemateRemedyOf(
  replica: ReplicaId,
  { voter, cutover }: Pick<PartitionState, "voter" | "cutover">,
  compareWith: (peers: ReadonlyArray<ReplicaId>) => ReadonlyArray<PeerComparison>,
): "recompute" | "trust" | undefined {
  if (!voter.isVoter || !cutover.awaitsCertificates) return undefined
  const { quorum, roster, probation } = voter
  const peers = cutover.executingVoters.filter((other) => other !== replica)
  if (peers.length === 0 || peers.length + 1 < quorum || peers.length + 1 === roster.voters.length)
    return undefined
  const comparisons = compareWith(peers)
  const latest = comparisons.at(-1)
  if (latest === undefined) return undefined
  const lacksQuorum = ({ agreeing }: PeerComparison): boolean => agreeing + 1 < quorum
  if (probation === "open")
    return peers.length < quorum && !latest.isReplayed && !lacksQuorum(latest) ? "trust" : undefined
  const hasRecomputed = comparisons.some((one) => one.isRecomputed && lacksQuorum(one))
  return lacksQuorum(latest) && !hasRecomputed ? "recompute" : undefined
}
