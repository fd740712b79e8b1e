import type { Conflicts } from "@lockstep/replication"
import { REPLICA_FAULTS, SERVER_FAULTS } from "../faults/faults.ts"
import type { Scenario } from "../simulator/scenario.ts"

/** A run of the multi-master mode. */
export interface MultiMasterScenario extends Scenario {
  readonly setting: Setting
}

/** What a class states, and what is special to the world around it. */
export interface Setting {
  readonly conflicts: Conflicts
  readonly replicas: number
  /** The share of executions that take long, as commands do that wait for the outside world. */
  readonly lingering: number
  readonly bufferedRecordsMax: number
  /** Replicas run with the operator's override for lost disks. */
  readonly acceptsDataLoss: boolean
}

/** The group falls into sides, which hear nothing of each other; all lose power at once; a clock is wrong by far more than it may be, and then set right. */
export const OWN_FAULTS = ["split", "power-failure", "clock"] as const

export const MULTI_MASTER_FAULTS = [
  ...REPLICA_FAULTS.filter((kind) => kind !== "consumer-lost"), // nothing is read of a log
  ...SERVER_FAULTS,
  ...OWN_FAULTS,
] as const
