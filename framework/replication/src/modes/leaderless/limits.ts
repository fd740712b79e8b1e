/** Size limits of a leaderless replica's buffers. The simulator also runs with very small values. */
export interface LeaderlessLimits {
  /** Maximum number of batches that a replica coordinates concurrently. */
  readonly jobsMax: number
  /** Maximum number of replies waiting for a journal sync. */
  readonly syncsMax: number
  /**
   * Limits two counts:
   *
   * - The hints that a replica remembers for each peer. A hint names an actor for which the peer has missed a
   *   write. Anti-entropy repairs the actors beyond the limit.
   * - The actors that a replica stores on behalf of other replicas under sloppy quorums.
   */
  readonly hintsMax: number
  /** Maximum number of actors in one repair message. */
  readonly rowsMax: number
}

export const DEFAULT_LEADERLESS_LIMITS: LeaderlessLimits = {
  jobsMax: 4096,
  syncsMax: 4096,
  hintsMax: 65_536,
  rowsMax: 512,
}
