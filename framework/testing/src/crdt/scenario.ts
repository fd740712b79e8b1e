import type { Conflicts } from "@lockstep/replication"
import { REPLICA_FAULTS, CLIENT_FACING_REPLICA_FAULTS } from "../faults/faults.ts"
import type { Scenario } from "../simulator/scenario.ts"

/** A scenario for a CRDT mode: multi-master, or the base of a leaderless scenario. */
export interface CrdtScenario extends Scenario {
  readonly setting: CrdtSetting
}

/** The mode options and simulation parameters specific to a CRDT scenario. */
export interface CrdtSetting {
  readonly conflicts: Conflicts
  readonly replicas: number
  /** Fraction of executions that are slow, like commands that wait for external I/O. */
  readonly lingering: number
  readonly bufferedRecordsMax: number
  /** Whether replicas run with `acceptDataLoss`, the operator's override for lost disks. */
  readonly acceptsDataLoss: boolean
}

/**
 * Faults specific to CRDT modes: a network partition, a power failure of all replicas at once, and a
 * temporary clock error far beyond the allowed bound.
 */
export const SPLIT_POWER_AND_CLOCK_FAULTS = ["split", "power-failure", "clock"] as const

export const CRDT_FAULTS = [
  ...REPLICA_FAULTS.filter((kind) => kind !== "consumer-lost"), // these modes read no log
  ...CLIENT_FACING_REPLICA_FAULTS,
  ...SPLIT_POWER_AND_CLOCK_FAULTS,
] as const
