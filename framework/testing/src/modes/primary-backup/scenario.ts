import type { PrimaryBackupOptions, Timing } from "@lockstep/replication"
import { type Fault, REPLICA_FAULTS, SERVER_FAULTS } from "../../faults/faults.ts"
import type { Scenario } from "../../simulator/scenario.ts"

/** A run of the primary-backup mode. */
export interface PrimaryBackupScenario extends Scenario {
  readonly setting: Setting
  readonly events: ReadonlyArray<PrimaryFault>
}

/** What a class states, and what is special to the world around it. */
export interface Setting {
  readonly replication: PrimaryBackupOptions["replication"]
  readonly replicas: number
  /** Of a synchronous group. */
  readonly inSyncMin: number
  /** k, of a semi-synchronous group. */
  readonly acknowledgements: number
  readonly below: "refuse" | "degrade"
  readonly timing: Timing
  /** The share of executions that take long, as commands do that wait for the outside world. */
  readonly lingering: number
  /** Where there are several clients, the last one only asks. */
  readonly hasReader: boolean
  /** What the queries of every second caller may miss; 0 where all see everything. */
  readonly maxStalenessMs: number
}

/** A fault that may follow the primary. */
export interface PrimaryFault extends Fault {
  /** Whoever is the primary at that time, if anybody is, in place of `target`. */
  readonly ofPrimary?: boolean
  /** It waits from `atMs` on for somebody to do this, and comes over that one a moment later, in place of `target`. */
  readonly ambush?: Ambush
}

/** Steps of a succession: a replica offers to take over, says in the log who keeps up, or is the primary. */
export type Step = "candidacy" | "renewal" | "term"

export interface Ambush {
  readonly upon: Step
  /** Milliseconds. */
  readonly laterMs: number
}

export const PRIMARY_FAULTS = [...REPLICA_FAULTS, ...SERVER_FAULTS] as const
/** Of the whole group: it loses power, and perhaps what is on one disk, or an operator wants another primary. */
export const GROUP_FAULTS = ["power-failure", "hand-over"] as const

/** After these a primary comes back with what nobody else has. */
export const CUTS: ReadonlySet<string> = new Set(["isolate", "deaf", "mute", "aside"])

/** The setting as a user states it. */
export function optionsOf(setting: Setting): PrimaryBackupOptions {
  const { replication, replicas, inSyncMin, acknowledgements, below, timing } = setting
  switch (replication) {
    case "synchronous":
      return { replication, replicas, timing, inSyncMin }
    case "semi-synchronous":
      return { replication, replicas, timing, acknowledgements, below }
    case "asynchronous":
      return { replication, replicas, timing }
  }
}

/** By how much clocks may be wrong here: a replica's rate, and the log's own clock when its leader changes. */
export function clockErrors({ timing }: Setting): {
  readonly rate: number
  readonly logMs: number
} {
  return { rate: timing.clockErrorMs / timing.leaseMs / 4, logMs: timing.clockErrorMs / 2 }
}
