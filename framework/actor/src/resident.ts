import { ownText } from "@lockstep/core"
import type { PastCall } from "./call.ts"
import type { Answers } from "./idempotency.ts"
import type { UndoLog } from "./undo-log.ts"

/** An actor's place in memory. */
export class Resident {
  /** Where it is found by its key. */
  readonly home: Map<string, Resident>
  readonly key: string
  /** Itself, or what stands for it: one that sleeps, or that is frozen. */
  actor: object
  /** Of calls with an idempotency key, once there was one. */
  answers: Answers | undefined = undefined
  /** Whether the next checkpoint is to hold it anew, or the one that is under way, which has not taken its row yet. */
  change: "none" | "touched" | "owed" = "none"
  /** The last checkpoint that held it, and what it counted for then; 0 before the first. */
  keptSeq = 0
  keptBytes = 0
  /** Where commands are checked: the state that the last one left. */
  left: Buffer | undefined
  /** With `onError: "rollback"`. Dropped whenever the actor is encoded as a row. */
  undo: UndoLog<PastCall> | undefined = undefined

  constructor(home: Map<string, Resident>, key: string, actor: object) {
    this.home = home
    this.key = ownText(key) // or the whole entry would be kept with it
    this.actor = actor
  }
}
