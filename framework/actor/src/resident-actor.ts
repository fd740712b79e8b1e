import { copyString, Unsupported, ownBytes } from "@lockstep/core"
import type { ExecutedCall } from "./call.ts"
import type { IdempotencyCache } from "./idempotency.ts"
import { encodedStateOf, EncodedActor, FrozenActor, encodeActorRow } from "./row.ts"
import { UndoLog } from "./undo-log.ts"
import { type ActorDefinition } from "./actor-class.ts"

/** The values of `lastCall` for an actor without a chain: it is stored, just constructed, or just rolled back. */
export const JournalMark = { None: -1, New: -2, Broken: -3 } as const

/** An actor in memory, with its bookkeeping for checkpoints, idempotency and rollback. */
export class ResidentActor {
  /** The map that contains this actor under its key. */
  readonly home: Map<string, ResidentActor>
  readonly key: string
  /** The actor instance, or an `EncodedActor` or `FrozenActor` in its place. */
  actor: object
  /** The address of the actor's latest call in the `CallJournal`, or a `JournalMark`. */
  lastCall: number = JournalMark.None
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

  constructor(
    home: Map<string, ResidentActor>,
    key: string,
    actor: object,
    lastCall: number = JournalMark.None,
  ) {
    this.home = home
    this.key = copyString(key) // a sliced string would retain the whole log entry
    this.actor = actor
    this.lastCall = lastCall
  }

  /** Undoes the last command, given an instance with the state from before it. */
  revertTo(actor: object): void {
    this.replaceWith(actor)
    this.lastCall = JournalMark.Broken
  }

  /** Takes an instance that no recorded call leads to. */
  replaceWith(actor: object): void {
    this.actor = actor
    this.lastState = undefined
    this.undo = undefined
    this.lastCall = JournalMark.None
  }

  /** Replaces the instance with its row, which lies outside the heap. A state that cannot be encoded stays as it is. */
  serialize({ version }: ActorDefinition): void {
    if (this.actor instanceof EncodedActor || this.actor instanceof FrozenActor) return
    const row = encodeActorRow(version, this)
    if (row instanceof Unsupported) return
    this.actor = new EncodedActor(ownBytes(row))
    this.answers = undefined // now stored in the row
    this.undo = undefined
  }

  /** Replaces this actor's state with that of `other`, and keeps its place in checkpoints. Returns this actor. */
  takeOver(other: ResidentActor): this {
    this.actor = other.actor
    this.answers = other.answers
    this.lastState = other.lastState
    this.undo = other.undo
    this.lastCall = other.lastCall
    return this
  }
}

/**
 * Returns the undo log in which to record the actor's next call. If the actor has no undo log or the log is
 * full, starts a new log from a snapshot of the actor's state. If the state cannot be encoded as a snapshot,
 * extends the full log instead, or returns `Unsupported` if there is no log to extend.
 */
export function undoLogOf(resident: ResidentActor): UndoLog<ExecutedCall> | Unsupported {
  const { undo } = resident
  if (undo?.isDue === false) return undo
  const state = encodedStateOf(resident.actor)
  if (!(state instanceof Unsupported)) return (resident.undo = new UndoLog(state))
  undo?.extend()
  return undo ?? state
}
