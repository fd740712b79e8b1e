import type { ReplicaId } from "@lockstep/core"
import type { VoteQuorum } from "./pending-batch.ts"

/** How long after a decision a vote may still arrive before its voter counts as unhealthy. */
export const LATE_VOTE_MS_MAX = 1000

/**
 * Tracks which voters missed recent decisions or voted against them, to compute how many more failures the
 * group can tolerate.
 */
export class VoterHealth {
  /**
   * For each voter, the time since which it has failed to vote: the first decision that it missed after its
   * last matching vote. The value is −∞ if the voter's last vote differed from the decision.
   */
  readonly #sinceMs = new Map<ReplicaId, number>()
  #isDecided = false

  /** Records a decision that was reached without the votes of `missing`. */
  decided(missing: ReadonlyArray<ReplicaId>, nowMs: number): void {
    this.#isDecided = true
    for (const replica of missing) if (!this.#sinceMs.has(replica)) this.#sinceMs.set(replica, nowMs)
  }

  matched(replica: ReplicaId): void {
    this.#sinceMs.delete(replica)
  }

  differed(replica: ReplicaId): void {
    this.#sinceMs.set(replica, Number.NEGATIVE_INFINITY)
  }

  /** Resets all state after a roster change. */
  clear(): void {
    this.#sinceMs.clear()
    this.#isDecided = false
  }

  /** Returns the number of healthy voters beyond the quorum. Undefined before the first decision. */
  margin({ needed, replicas }: VoteQuorum, nowMs: number): number | undefined {
    if (!this.#isDecided) return undefined
    const isHealthy = (replica: ReplicaId): boolean =>
      nowMs - (this.#sinceMs.get(replica) ?? nowMs) <= LATE_VOTE_MS_MAX
    return replicas.filter(isHealthy).length - needed
  }
}
