import type { Conflicts } from "@lockstep/replication"
import { REPLICA_FAULTS, CLIENT_FACING_REPLICA_FAULTS } from "../scenario/faults.ts"
import type { Scenario } from "../scenario/scenario.ts"

/**
 * A simulation scenario for a replication mode that merges concurrent writes with CRDTs. The multi-master
 * mode uses this type directly, and the leaderless mode extends it.
 */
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
  /**
   * Whether replicas run with the `acceptDataLoss` option. With that option, a replica that lost its disk
   * recovers without waiting for unreachable peers, so acknowledged writes may be lost.
   */
  readonly acceptsDataLoss: boolean
}

/**
 * Faults specific to CRDT modes: a network partition, a power failure of all replicas at once, and a
 * temporary clock error far beyond the allowed bound.
 */
const NETWORK_PARTITION_POWER_AND_CLOCK_FAULTS = ["split", "power-failure", "clock"] as const

export const CRDT_FAULTS = [
  ...REPLICA_FAULTS.filter((kind) => kind !== "consumer-lost"), // these modes read no log
  ...CLIENT_FACING_REPLICA_FAULTS,
  ...NETWORK_PARTITION_POWER_AND_CLOCK_FAULTS,
] as const
