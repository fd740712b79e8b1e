import type { FaultModel, GroupRateLimits } from "@lockstep/core"
import type { Scenario } from "../../scenario/scenario.ts"
import type { ByzantineBehaviour } from "./liar.ts"

/** The parameters and faults of one state machine simulation. */
export interface StateMachineScenario extends Scenario {
  readonly faultModel: FaultModel
  readonly liars: ReadonlyArray<LyingReplica>
  /**
   * If checkpoints are erasure-coded, the number of shards that are needed to restore a checkpoint. 0 means
   * that each replica stores a full copy of the checkpoint instead.
   */
  readonly dataShards: number
  /** Whether most callers send their queries with `reads: "eventual"`. */
  readonly hasEventualReads?: boolean
  readonly upgrade?: UpgradePlan | undefined
  /** A rolling restart that changes the code during the run. */
  readonly rollout?: RollingRestart | undefined
  readonly rateLimitChanges?: ReadonlyArray<RateLimitChange> | undefined
  /** Undefined if the replicas have no watchdog. */
  readonly stuck?: StuckPlan | undefined
}

/** The calls that exceed the watchdog's limit, and how liars and the operator react. */
export interface StuckPlan {
  readonly incidents: ReadonlyArray<StuckIncident>
  /** The liars' answer to a statement: that they are stuck too, while they vote, or that they have finished. */
  readonly lie: "states" | "finished" | "none"
  /** The operator acts once a replica has been stuck for this long. */
  readonly operatorAfterMs: number
  /** Whether the operator leaves every call to the voters that they should be able to skip. */
  readonly isPatient?: boolean
}

export interface StuckIncident {
  /**
   * The next call never ends, takes too long on all correct voters, or takes too long on some of them. With
   * `"slower-machines"`, all replicas restart and take too long for the last call. With `"slow-in-build"`, the next
   * call that a build has never run takes too long in that build, even if another has finished it.
   */
  readonly kind: "endless" | "slow" | "slow-on-some" | "slower-machines" | "slow-in-build"
  readonly atMs: number
  /** If set, the incident waits for a call of this method. */
  readonly member?: string
}

/** A log entry that replaces the rate limits. */
export interface RateLimitChange {
  readonly atMs: number
  readonly rateLimits: GroupRateLimits
  /** If true, a client writes the entry instead of an operator, so replicas must ignore it. */
  readonly isForged: boolean
}

/**
 * The fault kind that flips a bit in a replica's memory. A run with this fault has no other replica faults,
 * because the simulator cannot predict how long the replica stays faulty. The corruption lasts until a
 * checkpoint comparison reveals it and the replica has repaired its state.
 */
export const MEMORY_BIT_FLIP_FAULT = "memory-flip"

/**
 * Describes one Byzantine replica of a scenario: which replica it is, how it falsifies its messages, and how
 * often.
 */
export interface LyingReplica {
  readonly replica: number
  readonly lies: ReadonlyArray<ByzantineBehaviour>
  readonly rate: number
  /**
   * Probability that a method call on this replica corrupts the actor's state, which simulates buggy code. 0
   * means that the code is correct.
   */
  readonly damageRate: number
  /**
   * Index of another Byzantine replica. If set, this replica behaves correctly until the other replica is
   * removed from the voters. After that, both replicas send the same wrong results.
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
  /**
   * For each replica, the delay before it restarts with the upgraded code. The delay starts when enough
   * replicas have persisted the checkpoint taken at the schema upgrade.
   */
  readonly restartsAfterMs: ReadonlyArray<number>
  /**
   * Index of a replica that is upgraded too early: the replica restarts with the new code before the operator
   * has written the new schema to the log. Undefined if no replica is upgraded early.
   */
  readonly tooEarly: number | undefined
  /**
   * If true, the log also receives two schema entries that replicas must ignore: one with an outdated schema
   * number, and one from a client that is not an operator.
   */
  readonly isContested: boolean
}

/** One restart of a replica, possibly with a different build. */
export interface PlannedRestart {
  readonly replica: number
  readonly build: number
  readonly how: "drained" | "killed"
  /** Whether the replica stays down until all faults have ended. */
  readonly isLost: boolean
  /** Whether the next restart follows at once, while this replica may still be down. */
  readonly isHasty?: boolean
  readonly downMs: number
  /** Pause between this replica becoming ready and the next restart. */
  readonly pauseMs: number
}

/** A plan for restarting the replicas one at a time with new code. */
export interface RollingRestart {
  readonly fromMs: number
  /** The number of a build that has one more class than the others. */
  readonly widerBuild?: number | undefined
  readonly restarts: ReadonlyArray<PlannedRestart>
  readonly surge?: SurgePlan | undefined
}

/** The temporary extra voter of a rolling restart, which runs the build that the replicas restart with. */
export interface SurgePlan {
  /** Time from a roster change in the log until clients can read the new roster. */
  readonly copiedAfterMs: number
  /**
   * The voter and its disk vanish this long after the restart with this index has begun. The operator then
   * repeats the upgrade with a new voter, or removes the voter from the roster and continues without one.
   */
  readonly loss:
    | { readonly restart: number; readonly afterMs: number; readonly recovery: "repeat" | "remove" }
    | undefined
}

/** Whether more than f replicas may stop at once without a drain. The group may then wait for an operator. */
export function exceedsFaults(scenario: StateMachineScenario): boolean {
  return hasStuckCalls(scenario) || scenario.rollout?.restarts.some(({ isHasty }) => isHasty) === true
}

export function hasStuckCalls({ stuck }: StateMachineScenario): boolean {
  return stuck !== undefined && stuck.incidents.length > 0
}
