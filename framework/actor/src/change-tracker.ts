import { decode, encode, encodeState, invariant, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { isDeletedRow } from "./deletion.ts"
import { JournalMark, type ResidentActor } from "./resident-actor.ts"
import {
  type ActorRow,
  EncodedActor,
  FrozenActor,
  encodeFrozenActorRow,
  actorFromState,
  encodeActorRow,
} from "./row.ts"

/** The actors of one type that commands have run on and that need to be checkpointed. */
export interface ActorsAwaitingCheckpoint {
  readonly type: string
  /** Undefined for a class that the build lacks. Its rows change only when a tombstone expires. */
  readonly definition: ActorDefinition | undefined
  /** The actors that commands have run on since the latest checkpoint started (see `ChangeTracker.mark`). */
  since: Array<ResidentActor>
  /**
   * The actors that the checkpoint in progress must store but has not encoded yet. `ChangeTracker.take`
   * removes them from the end of the array.
   */
  owed: Array<ResidentActor>
}

/**
 * Tracks changed actors for incremental checkpoints. A checkpoint marks a log position, then takes the
 * changed rows a few at a time while commands keep running. Copy-on-write: an actor that the checkpoint still
 * needs is encoded before the next command runs on it.
 */
export class ChangeTracker {
  readonly #types: Map<string, ActorsAwaitingCheckpoint>
  readonly #onTaken: (resident: ResidentActor, bytes: number, seq: number) => void
  readonly #onUnsupported: (type: string, resident: ResidentActor, seq: number, problem: Unsupported) => void
  /**
   * Encoded actor states that the checkpoint in progress has yet to store. An actor's state is saved here
   * just before a command runs on the actor, so that the checkpoint still gets the state from before the
   * command.
   */
  #saved: Array<ActorRow> = []
  #markedSeq = 0
  #loaded = 0
  readonly #onMarked: () => void

  constructor(
    definitions: Iterable<ActorDefinition>,
    onTaken: (resident: ResidentActor, bytes: number, seq: number) => void,
    onUnsupported: (type: string, resident: ResidentActor, seq: number, problem: Unsupported) => void,
    onMarked: () => void,
  ) {
    this.#onMarked = onMarked
    this.#types = new Map(
      [...definitions].map((definition) => [
        definition.type,
        { type: definition.type, definition, since: [], owed: [] },
      ]),
    )
    this.#onTaken = onTaken
    this.#onUnsupported = onUnsupported
  }

  /** The number of actors that have been created, or read from disk, since the last checkpoint began. */
  get loaded(): number {
    return this.#loaded
  }

  addRemovedClass(type: string): void {
    this.#types.set(type, { type, definition: undefined, since: [], owed: [] })
  }

  of(type: string): ActorsAwaitingCheckpoint | undefined {
    return this.#types.get(type)
  }

  /**
   * Records that the next checkpoint must store this actor. If a checkpoint is in progress and has not stored
   * the actor yet, first saves the actor's current state for that checkpoint. `mark()` starts each
   * checkpoint. After each `mark()`, call this method before the first command runs on the actor.
   */
  touch(touched: ActorsAwaitingCheckpoint, resident: ResidentActor): void {
    if (resident.change === "owed") this.#saved.push(this.#rowOf(touched, resident))
    else if (resident.checkpointBytes === 0) this.#loaded++
    resident.change = "touched"
    touched.since.push(resident)
  }

  /**
   * Frees heap memory by replacing actor instances with their encoded state. Applies to the actors that
   * commands have used since the latest checkpoint started. The encoded bytes live outside the JavaScript
   * heap, and the next checkpoint stores those bytes unchanged. An actor whose state cannot be encoded
   * remains an instance.
   */
  deactivateTouched(): void {
    for (const { definition, since } of this.#types.values())
      if (definition !== undefined) for (const resident of since) resident.serialize(definition)
  }

  /**
   * Starts a checkpoint at log position `seq`. The checkpoint must store every actor that was used since the
   * previous checkpoint started. `take()` must already have returned all rows of the previous checkpoint.
   */
  mark(seq: number): void {
    invariant(
      this.owed === 0,
      "a new checkpoint must not start until take() has returned every actor row of the previous checkpoint",
    )
    this.#onMarked()
    this.#markedSeq = seq
    this.#loaded = 0
    for (const touched of this.#types.values()) {
      for (const resident of touched.since) resident.change = "owed"
      touched.owed = touched.since.toReversed()
      touched.since = []
    }
  }

  /**
   * Upper bound on the number of actor rows that `take()` has yet to return for the checkpoint in progress.
   * The count may be too high, because an actor that was encoded ahead of time can be counted twice.
   */
  get owed(): number {
    let count = this.#saved.length
    for (const { owed } of this.#types.values()) count += owed.length
    return count
  }

  /**
   * Returns the next rows (encoded actor states) of the checkpoint in progress, at most `countMax` rows.
   *
   * Some states do not survive encoding and decoding exactly, for example when two fields share an object.
   * The in-memory actor is then replaced by its decoded copy. A state that is not plain data cannot be
   * encoded at all. The actor is then frozen, which means that it refuses every command after the
   * checkpoint's log position. All replicas replace and freeze the same actors.
   *
   * A deleted actor leaves memory here. The caller must at once stop its `ActorRowSource` from finding it.
   */
  take(countMax = Number.POSITIVE_INFINITY): ReadonlyArray<ActorRow> {
    const rows = this.#saved.splice(0, countMax)
    for (const touched of this.#types.values())
      while (rows.length < countMax) {
        const resident = touched.owed.pop()
        if (resident === undefined) break
        if (resident.change !== "owed") continue
        const row = this.#rowOf(touched, resident)
        rows.push(row)
        if (isDeletedRow(row.bytes)) resident.home.delete(resident.key)
      }
    return rows
  }

  #rowOf({ type, definition }: ActorsAwaitingCheckpoint, resident: ResidentActor): ActorRow {
    const { key, actor } = resident
    resident.change = "none"
    resident.undo = undefined
    resident.lastCall = JournalMark.None
    const bytes = actor instanceof EncodedActor ? actor.bytes : this.#encode(definition, resident)
    resident.checkpointSeq = this.#markedSeq
    this.#onTaken(resident, bytes.length, this.#markedSeq)
    return { type, key, bytes }
  }

  #encode(definition: ActorDefinition | undefined, resident: ResidentActor): Uint8Array {
    invariant(definition !== undefined, "the rows of a removed class are never decoded")
    const row = encodeActorRow(definition.version, resident)
    return row instanceof Unsupported ? this.#repair(definition, resident, row) : row
  }

  #repair(definition: ActorDefinition, resident: ResidentActor, problem: Unsupported): Uint8Array {
    this.#onUnsupported(definition.type, resident, this.#markedSeq, problem)
    const repaired = repair(definition, resident.actor)
    if (repaired !== undefined) resident.actor = repaired
    const row = encodeActorRow(definition.version, resident)
    return row instanceof Unsupported ? freeze(definition, resident, row) : row
  }
}

/**
 * Returns a copy of the actor that a checkpoint can store exactly. The copy is made by encoding and decoding
 * the actor's fields, which duplicates shared objects and turns each Buffer into a Uint8Array. Returns
 * undefined if the state is not plain data or has too many values to copy.
 */
function repair(definition: ActorDefinition, actor: object): object | undefined {
  if (countValues(actor, new Map(), 0) > REPAIRED_VALUES_MAX) return undefined
  try {
    return actorFromState(definition, encodeState(decode(encode({ ...actor })) as object)) // an object was encoded
  } catch (cause) {
    if (cause instanceof Unsupported) return undefined
    throw cause
  }
}

/**
 * Maximum number of values in an actor state that `repair` will copy. A limit is needed because replacing
 * shared objects with copies can double the state's size at each nesting level.
 */
const REPAIRED_VALUES_MAX = 1_000_000
const DEPTH_MAX = 64

/**
 * Returns the number of values nested in `value`, including itself. An object that is reachable by several
 * paths counts once for each path. Returns Infinity if the value is cyclic or too deep to encode.
 */
function countValues(value: unknown, known: Map<object, number>, depth: number): number {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return 1
  const before = known.get(value)
  if (before !== undefined) return before
  if (depth > DEPTH_MAX) return Number.POSITIVE_INFINITY
  known.set(value, Number.POSITIVE_INFINITY)
  let count = 1
  const inside: Iterable<unknown> =
    value instanceof Map ? [...value].flat() : value instanceof Set ? value : Object.values(value)
  for (const each of inside) count += countValues(each, known, depth + 1)
  known.set(value, count)
  return count
}

/**
 * Replaces an actor whose state cannot be encoded with a `FrozenActor`, a placeholder that refuses all
 * further calls. Returns the bytes that the checkpoint stores for the placeholder.
 */
function freeze({ version }: ActorDefinition, resident: ResidentActor, { message }: Unsupported): Uint8Array {
  const frozen = new FrozenActor(message)
  resident.actor = frozen
  return encodeFrozenActorRow(version, frozen)
}
