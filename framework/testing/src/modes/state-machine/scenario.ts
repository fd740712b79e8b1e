import type { FaultModel } from "@lockstep/core"
import type { Scenario } from "../../simulator/scenario.ts"
import type { Lie } from "./liar.ts"

/** A run of the state machine mode. */
export interface StateMachineScenario extends Scenario {
  readonly faultModel: FaultModel
  readonly liars: ReadonlyArray<LyingReplica>
  /** Shards that restore a checkpoint; 0 where each replica keeps a whole copy. */
  readonly dataShards: number
  readonly upgrade?: Upgrading | undefined
  /** Code changes on the way. */
  readonly rollout?: RollingRestart | undefined
}

/** A bit flips in a replica's memory: alone in its run, because nobody can say how long that lasts: until a checkpoint shows it, and the replica has healed itself. */
export const MEMORY_FLIP = "memory-flip"

/** A replica that is wrong for the whole run, or until it is restarted by hand. */
export interface LyingReplica {
  readonly replica: number
  readonly lies: ReadonlyArray<Lie>
  readonly rate: number
  /** How often its build damages an actor's state; 0 for a build that is right. */
  readonly damageRate: number
  /** It is right until this other liar has lost its vote; from then on the two conspire. */
  readonly heirOf?: number | undefined
}

/** An operator upgrades the group, and replicas are started again with the next build. */
export interface Upgrading {
  /** When the log says what is executed, and when it says what is executed from then on. */
  readonly firstAtMs: number
  readonly atMs: number
  /** How long it takes, once the checkpoint is held, until each replica is started again. */
  readonly restartsAfterMs: ReadonlyArray<number>
  /** A replica that is started again too early, by index, with the build that nobody has stated yet. */
  readonly tooEarly: number | undefined
  /** Somebody else states the next schema, too: operators of whom one is late, and one who is none. */
  readonly isContested: boolean
}

/** A replica is started again, perhaps with other code. */
export interface Restart {
  readonly replica: number
  readonly build: number
  readonly how: "drained" | "killed"
  /** It does not come back before all faults are over. */
  readonly isLost: boolean
  readonly downMs: number
  /** How long the supervisor waits once the replica is ready. */
  readonly pauseMs: number
}

/** A supervisor starts replicas again, one after the other, with new code. */
export interface RollingRestart {
  readonly fromMs: number
  readonly restarts: ReadonlyArray<Restart>
}
