import type { ReplicaId } from "@lockstep/core"

/** Who is the primary, as the log says. */
export interface TermReport {
  /** Counts primaries, from 1. */
  readonly term: number
  readonly primary: ReplicaId | undefined
  /** Replicas that surely hold all that was acknowledged, the primary included. */
  readonly inSync: ReadonlyArray<ReplicaId>
  /** How many of the others must hold a write before it is acknowledged. */
  readonly acknowledgements: number
  /** Fewer than the class asks for: it allows that, and says so. */
  readonly degraded: boolean
  /** Where a primary begins anew: the last position that it holds. */
  readonly position: number
  /** How many acknowledged positions may have been lost with the primary before, at most. */
  readonly lossWindow: number
}

/** How a primary came to be it. */
export interface Succession {
  /** `"hand-over"`: the one before named it. `"failover"`: that one did not. `"first"`: there was none before. */
  readonly cause: "first" | "hand-over" | "failover"
  /** The primary before. */
  readonly before: ReplicaId | undefined
}

/** A primary begins. `isPrimary`: it is this replica, in the life that it is in. */
export interface TermBegun extends TermReport, Succession {
  readonly isPrimary: boolean
}

/**
 * Why a replica is counted on no more. `"late"`: it is silent, or did not move on in time. `"restarted"`: another life of it was heard of. `"leaving"`: it
 * said so. `"removed"`: it has no vote any more. `"failover"`, `"hand-over"`: of another primary, it is not known to hold everything.
 */
export type Departure = "late" | "restarted" | "leaving" | "removed" | "failover" | "hand-over"

/** What a primary tells operators of its term. */
export type PrimaryNotice =
  /** Others are in sync from here on; the log says so. */
  | ({
      readonly event: "in-sync"
      readonly joined: ReadonlyArray<ReplicaId>
      readonly left: ReadonlyArray<{ readonly replica: ReplicaId; readonly reason: Departure }>
    } & Pick<TermReport, "term" | "inSync" | "acknowledgements" | "degraded">)
  /**
   * It answers everything from here on: nobody else can be the primary, and what the one before has acknowledged is acknowledged by this one. `silentMs`: so
   * long ago it heard of a primary for the last time, or, where it heard of none, wanted to be it.
   */
  | ({ readonly event: "serves"; readonly silentMs: number } & Succession &
      Pick<TermReport, "term" | "lossWindow">)

/** What a replica of a mode with a primary says of itself. */
export interface TermStatus extends TermReport {
  /** Whether this replica is the primary, in the life that it is in. (An earlier life of it, that `primary` may name, is not.) */
  readonly isPrimary: boolean
  /** Whether nobody waits for it: it is not in sync, or it is the primary, has answered everything, and nobody could take over. */
  readonly mayLeave: boolean
  /** Batches of asynchronous commands that it executes as the primary. It hands over once they have ended. */
  readonly executing: number
  /** Whether it may answer reads by itself: nobody else can be the primary. */
  readonly leased: boolean
  /** Positions that are acknowledged, as far as it knows. */
  readonly committed: number
  /** By how many positions each in-sync backup is behind the primary. Only the primary knows. */
  readonly lag: ReadonlyMap<ReplicaId, number>
  /** Positions of this replica that a later primary did not have, and that it let go of. */
  readonly truncated: number
  /** Commands that were acknowledged while degraded. */
  readonly degradedCommands: number
  /** Masters that were elected since this replica began because the one before was silent. */
  readonly failovers: number
  /** How many more replicas may fail before writes are refused, or nobody is left, by whom the primary has heard of lately. Only the primary knows. */
  readonly margin: number | undefined
}
