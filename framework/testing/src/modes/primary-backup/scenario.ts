import type { PrimaryBackupOptions, Timing } from "@lockstep/replication"
import { type Fault, REPLICA_FAULTS, CLIENT_FACING_REPLICA_FAULTS } from "../../scenario/faults.ts"
import type { Scenario } from "../../scenario/scenario.ts"

/** The parameters and faults of one primary-backup simulation. */
export interface PrimaryBackupScenario extends Scenario {
  readonly setting: PrimaryBackupSetting
  readonly events: ReadonlyArray<PrimaryBackupFault>
}

/** The class's primary-backup options, plus the simulation parameters that are specific to this mode. */
export interface PrimaryBackupSetting {
  readonly replication: PrimaryBackupOptions["replication"]
  readonly replicas: number
  /** Minimum number of in-sync replicas. Only synchronous replication uses this setting. */
  readonly inSyncMin: number
  /**
   * Number of backups that must acknowledge each write. Only semi-synchronous replication uses this setting.
   */
  readonly acknowledgements: number
  readonly below: "refuse" | "degrade"
  readonly timing: Timing
  /** Fraction of executions that are slow, like commands that wait for external I/O. */
  readonly lingering: number
  /** Whether the last client sends only queries. Applies only if there are several clients. */
  readonly hasReader: boolean
  /**
   * Maximum staleness that half of the callers (those with an odd index) accept for their queries. The other
   * callers use linearizable queries. 0 makes all queries linearizable.
   */
  readonly maxStalenessMs: number
}

/**
 * A fault in a primary-backup simulation. It can target whichever replica is currently the primary, or be
 * triggered by a step of a failover.
 */
export interface PrimaryBackupFault extends Fault {
  /**
   * If true, the fault is injected into the current primary instead of the replica `target`. If there is no
   * primary at that time, `target` is used.
   */
  readonly ofPrimary?: boolean
  /**
   * Makes the fault wait for a step of a failover, instead of starting at `atMs`. The first replica that
   * takes the specified step after `atMs` triggers the fault. The fault then hits that replica, and `target`
   * is ignored.
   */
  readonly ambush?: FaultTrigger
}

/**
 * A step that a replica takes during a failover. `"candidacy"`: the replica asks to become the primary.
 * `"renewal"`: the replica renews the primary's lease, which also writes the list of in-sync replicas to the
 * log. `"term"`: the replica starts a new term as the primary.
 */
export type FailoverStep = "candidacy" | "renewal" | "term"

interface FaultTrigger {
  readonly upon: FailoverStep
  /** Delay between the failover step that triggers the fault and the injection of the fault. */
  readonly laterMs: number
}

export const PRIMARY_BACKUP_REPLICA_FAULTS = [...REPLICA_FAULTS, ...CLIENT_FACING_REPLICA_FAULTS] as const
/**
 * Fault kinds that affect the whole group. `power-failure` crashes all replicas at once, and may also damage
 * one disk. `hand-over` is an operator's request to move the primary role to another replica.
 */
export const WHOLE_GROUP_FAULTS = ["power-failure", "hand-over"] as const

/** Network faults after which a primary can return with records that no other replica has. */
export const ISOLATING_FAULTS: ReadonlySet<string> = new Set(["isolate", "deaf", "mute", "aside"])

/** Converts a setting to the options that a user would pass to `primaryBackup()`. */
export function modeOptionsOf(setting: PrimaryBackupSetting): PrimaryBackupOptions {
  const { replication, replicas, inSyncMin, acknowledgements, below, timing } = setting
  switch (replication) {
    case "synchronous":
      return { replication, replicas, timing, ...((inSyncMin !== 2 || replicas === 2) && { inSyncMin }) }
    case "semi-synchronous":
      return { replication, replicas, timing, acknowledgements, below }
    case "asynchronous":
      return { replication, replicas, timing }
  }
}

/** Returns the number of replicas without which no write is acknowledged. */
export function copiesMinOf({
  replication,
  inSyncMin,
  acknowledgements,
  below,
}: PrimaryBackupSetting): number {
  if (replication === "synchronous") return inSyncMin
  return replication === "semi-synchronous" && below === "refuse" ? acknowledgements + 1 : 1
}

/**
 * Returns upper bounds on the clock errors that the simulator injects. `rate` is the maximum drift of a
 * replica's clock, as a fraction of elapsed time. `logMs` is the maximum offset of the clock that timestamps
 * log entries. That offset changes when the log's servers elect a new leader.
 */
export function clockErrorBounds({ timing }: PrimaryBackupSetting): {
  readonly rate: number
  readonly logMs: number
} {
  return { rate: timing.clockErrorMs / timing.leaseMs / 4, logMs: timing.clockErrorMs / 2 }
}
