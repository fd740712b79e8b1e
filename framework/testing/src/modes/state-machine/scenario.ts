import type { FaultModel } from "@lockstep/core"
import type { Scenario } from "../../simulator/scenario.ts"
import type { Lie } from "./liar.ts"

/** The parameters and faults of one state machine simulation. */
export interface StateMachineScenario extends Scenario {
  readonly faultModel: FaultModel
  readonly liars: ReadonlyArray<LyingReplica>
  /** Number of shards needed to restore a checkpoint, or 0 if each replica stores a full copy. */
  readonly dataShards: number
  readonly upgrade?: UpgradePlan | undefined
  /** A rolling restart that changes the code during the run. */
  readonly rollout?: RollingRestart | undefined
}

/**
 * Fault kind: a bit flips in a replica's memory. It is the only replica fault in its run, because its
 * duration is unknown: it lasts until a checkpoint exposes it and the replica has repaired itself.
 */
export const MEMORY_FLIP = "memory-flip"

/** A replica that is Byzantine for the whole run, or until it is restarted manually. */
export interface LyingReplica {
  readonly replica: number
  readonly lies: ReadonlyArray<Lie>
  readonly rate: number
  /** Probability that the replica's build corrupts an actor's state; 0 for a correct build. */
  readonly damageRate: number
  /**
   * Index of another liar. This replica behaves correctly until that liar is removed from the voters; then
   * the two collude.
   */
  readonly heirOf?: number | undefined
}

/**
 * A simulated schema upgrade: an operator writes the new schema to the log, and the replicas restart with the
 * next build.
 */
export interface UpgradePlan {
  /** Time at which the operator writes the initial schema to the log. The next schema follows at `atMs`. */
  readonly firstAtMs: number
  readonly atMs: number
  /** Delay of each replica's restart after the upgrade's checkpoint is durable. */
  readonly restartsAfterMs: ReadonlyArray<number>
  /** Index of a replica that restarts with the next build before the log has the new schema. */
  readonly tooEarly: number | undefined
  /** Whether others also write schema entries: a late operator, and a client without authorization. */
  readonly isContested: boolean
}

/** One restart of a replica, possibly with a different build. */
export interface PlannedRestart {
  readonly replica: number
  readonly build: number
  readonly how: "drained" | "killed"
  /** Whether the replica stays down until all faults have ended. */
  readonly isLost: boolean
  readonly downMs: number
  /** Pause between this replica becoming ready and the next restart. */
  readonly pauseMs: number
}

/** A plan for restarting the replicas one at a time with new code. */
export interface RollingRestart {
  readonly fromMs: number
  readonly restarts: ReadonlyArray<PlannedRestart>
}
