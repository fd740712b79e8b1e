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
   * The time at which each voter began to miss votes. This is the time of the first batch that was decided
   * without that voter. A vote that matches the quorum's result deletes the voter's entry. A vote that
   * differs sets the entry to −∞, so the voter counts as unhealthy at once.
   */
  readonly #sinceMs = new Map<ReplicaId, number>()
  #isDecided = false

  /**
   * Records that a quorum has decided a batch. `missing` lists the replicas whose votes had not arrived by
   * then.
   */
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

  /**
   * Returns how many more voters may fail before the quorum is lost: the number of healthy voters minus the
   * quorum size. Returns undefined until a batch has been decided.
   */
  margin({ needed, replicas }: VoteQuorum, nowMs: number): number | undefined {
    if (!this.#isDecided) return undefined
    const isHealthy = (replica: ReplicaId): boolean =>
      nowMs - (this.#sinceMs.get(replica) ?? nowMs) <= LATE_VOTE_MS_MAX
    return replicas.filter(isHealthy).length - needed
  }
}
