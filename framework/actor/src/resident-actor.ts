import { copyString } from "@lockstep/core"
import type { ExecutedCall } from "./call.ts"
import type { IdempotencyCache } from "./idempotency.ts"
import type { UndoLog } from "./undo-log.ts"

/** An actor in memory, with its bookkeeping for checkpoints, idempotency and rollback. */
export class ResidentActor {
  /** The map that contains this actor under its key. */
  readonly home: Map<string, ResidentActor>
  readonly key: string
  /** The actor instance, or an `EncodedActor` or `FrozenActor` in its place. */
  actor: object
  /** Cached outcomes. Undefined until a call with an idempotency key arrives. */
  answers: IdempotencyCache | undefined = undefined
  /**
   * Whether a checkpoint has to store this actor. `"none"`: no command has used the actor since it was last
   * stored. `"touched"`: the next checkpoint must store it. `"owed"`: the checkpoint in progress must store
   * it and has not done so yet.
   */
  change: "none" | "touched" | "owed" = "none"
  /**
   * `checkpointSeq` is the log position of the last checkpoint that stored this actor. `checkpointBytes` is
   * the actor's estimated memory use at that time. Both are 0 until a checkpoint stores the actor.
   */
  checkpointSeq = 0
  checkpointBytes = 0
  /**
   * The actor's encoded state after its last command, used to detect changes made between commands. Set only
   * if the replica's `Determinism` level is `"checked"`.
   */
  lastState: Buffer | undefined
  /**
   * The snapshot and recent calls that are needed to roll back a failed command. Set only if the class has
   * `onError: "rollback"`. Discarded whenever the actor is encoded for a checkpoint.
   */
  undo: UndoLog<ExecutedCall> | undefined = undefined

  constructor(home: Map<string, ResidentActor>, key: string, actor: object) {
    this.home = home
    this.key = copyString(key) // a sliced string would retain the whole log entry
    this.actor = actor
  }
}
