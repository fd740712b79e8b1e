import type { ReplicaId } from "@lockstep/core"

/** The current primary and its in-sync replicas, according to the log. */
export interface TermReport {
  /** The term number. Starts at 1, and increases with each new primary. */
  readonly term: number
  /** The term's primary. Undefined if there is none. */
  readonly primary: ReplicaId | undefined
  /** Replicas known to have every acknowledged write, including the primary. */
  readonly inSync: ReadonlyArray<ReplicaId>
  /** Number of backups that must persist a write before it is acknowledged. */
  readonly acknowledgements: number
  /**
   * Whether writes are acknowledged with fewer backups than the class requests, which the class's options
   * allow.
   */
  readonly degraded: boolean
  /** The last position that the primary held when its term started. */
  readonly position: number
  /** Upper bound on the acknowledged positions that may have been lost with the previous primary. */
  readonly lossWindow: number
}

/** How a replica became the primary. */
export interface PrimarySuccession {
  /**
   * `"hand-over"`: the previous primary chose it. `"failover"`: it took over without being chosen. `"first"`:
   * there was no previous primary.
   */
  readonly cause: "first" | "hand-over" | "failover"
  /** The previous primary. */
  readonly before: ReplicaId | undefined
}

/** Reports the start of a term. `isPrimary`: the new primary is the current incarnation of this replica. */
export interface TermStarted extends TermReport, PrimarySuccession {
  readonly isPrimary: boolean
}

/**
 * Why a replica left the in-sync set.
 * - `"late"`: it did not respond or catch up in time.
 * - `"restarted"`: a new incarnation of it appeared.
 * - `"leaving"`: it announced its shutdown.
 * - `"removed"`: it was removed from the voters.
 * - `"failover"`, `"hand-over"`: the primary changed, and the replica is not known to have all of the new
 *   primary's writes.
 */
export type DepartureReason = "late" | "restarted" | "leaving" | "removed" | "failover" | "hand-over"

/** An event that a primary reports to operators during its term. */
export type PrimaryNotice =
  /** The log has recorded a change of the in-sync set. */
  | ({
      readonly event: "in-sync"
      readonly joined: ReadonlyArray<ReplicaId>
      readonly left: ReadonlyArray<{ readonly replica: ReplicaId; readonly reason: DepartureReason }>
    } & Pick<TermReport, "term" | "inSync" | "acknowledgements" | "degraded">)
  /**
   * The primary has started to serve all requests: no other replica can be the primary, and it has
   * acknowledged everything that its predecessor had. `silentMs` is the time since its last contact with a
   * primary or, if it had none, since its candidacy.
   */
  | ({ readonly event: "serves"; readonly silentMs: number } & PrimarySuccession &
      Pick<TermReport, "term" | "lossWindow">)

/** Status fields of a replica in a mode with a primary. */
export interface TermStatus extends TermReport {
  /**
   * Whether the current incarnation of this replica is the primary. False if `primary` refers to an earlier
   * incarnation.
   */
  readonly isPrimary: boolean
  /**
   * Whether the replica can stop without delaying others: it is not in sync, or it is the primary with no
   * pending replies and no possible successor.
   */
  readonly mayLeave: boolean
  /** Number of batches of asynchronous commands that the primary is executing. A hand-over waits for them. */
  readonly executing: number
  /**
   * Whether this replica holds the lease. No other replica can then be the primary, so it may serve reads
   * locally.
   */
  readonly leased: boolean
  /** The highest position that this replica knows to be acknowledged. */
  readonly committed: number
  /** Number of positions by which each in-sync backup is behind. Known only on the primary. */
  readonly lag: ReadonlyMap<ReplicaId, number>
  /** Number of positions that this replica discarded because a later primary did not have them. */
  readonly truncated: number
  /** Number of commands acknowledged while `degraded`. */
  readonly degradedCommands: number
  /**
   * Number of failovers since this replica started: primaries elected because their predecessor stopped
   * responding.
   */
  readonly failovers: number
  /**
   * How many more replicas may fail before writes are refused or no replica is left, judging by recent
   * contact. Known only on the primary.
   */
  readonly margin: number | undefined
}
