import { ownText } from "@lockstep/core"
import type { PastCall } from "./call.ts"
import type { Answers } from "./idempotency.ts"
import type { UndoLog } from "./undo-log.ts"

/** An actor in memory, with its bookkeeping for checkpoints, idempotency and rollback. */
export class Resident {
  /** The map that contains this actor under its key. */
  readonly home: Map<string, Resident>
  readonly key: string
  /** The actor instance, or an `EncodedActor` or `FrozenActor` in its place. */
  actor: object
  /** Cached outcomes. Undefined until a call with an idempotency key arrives. */
  answers: Answers | undefined = undefined
  /**
   * `"touched"`: the next checkpoint must store the actor. `"owed"`: the checkpoint in progress has yet to
   * take its row.
   */
  change: "none" | "touched" | "owed" = "none"
  /**
   * Position of the last checkpoint that stored the actor, and the actor's estimated memory size then. Both
   * are 0 before the first.
   */
  keptSeq = 0
  keptBytes = 0
  /** The encoded state after the last command. Only set with `"checked"` determinism. */
  left: Buffer | undefined
  /** Only set with `onError: "rollback"`. Dropped whenever the actor is encoded as a row. */
  undo: UndoLog<PastCall> | undefined = undefined

  constructor(home: Map<string, Resident>, key: string, actor: object) {
    this.home = home
    this.key = ownText(key) // a sliced string would retain the whole log entry
    this.actor = actor
  }
}
