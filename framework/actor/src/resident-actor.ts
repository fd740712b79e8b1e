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
   * `"touched"`: the next checkpoint must store the actor. `"owed"`: the checkpoint in progress has yet to
   * take its row.
   */
  change: "none" | "touched" | "owed" = "none"
  /**
   * Position of the last checkpoint that stored the actor, and the actor's estimated memory size then. Both
   * are 0 before the first.
   */
  checkpointSeq = 0
  checkpointBytes = 0
  /** The encoded state after the last command. Only set with `"checked"` determinism. */
  lastState: Buffer | undefined
  /** Only set with `onError: "rollback"`. Dropped whenever the actor is encoded as a row. */
  undo: UndoLog<ExecutedCall> | undefined = undefined

  constructor(home: Map<string, ResidentActor>, key: string, actor: object) {
    this.home = home
    this.key = copyString(key) // a sliced string would retain the whole log entry
    this.actor = actor
  }
}
