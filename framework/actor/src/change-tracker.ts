import { decode, encode, encodeState, invariant, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import type { ResidentActor } from "./resident-actor.ts"
import {
  type ActorRow,
  EncodedActor,
  FrozenActor,
  encodeFrozenRow,
  actorFromState,
  encodeActorRow,
} from "./row.ts"

/** The actors of one type that commands have run on and that need to be checkpointed. */
export interface TouchedActors {
  readonly definition: ActorDefinition
  /** Actors touched since the last `mark()`. */
  since: Array<ResidentActor>
  /**
   * Actors touched before the last `mark()` whose rows the checkpoint has not taken yet. Consumed from the
   * end.
   */
  owed: Array<ResidentActor>
}

/**
 * Tracks changed actors for incremental checkpoints. A checkpoint marks a log position, then takes the
 * changed rows a few at a time while commands keep running. Copy-on-write: an actor that the checkpoint still
 * needs is encoded before the next command runs on it.
 */
export class ChangeTracker {
  readonly #types: ReadonlyMap<string, TouchedActors>
  readonly #onTaken: (resident: ResidentActor, bytes: number, seq: number) => void
  readonly #onUnsupported: (type: string, resident: ResidentActor, seq: number, problem: Unsupported) => void
  /** Rows encoded early because a command needed the actor before the checkpoint took it. */
  #saved: Array<ActorRow> = []
  #markedSeq = 0

  constructor(
    definitions: Iterable<ActorDefinition>,
    onTaken: (resident: ResidentActor, bytes: number, seq: number) => void,
    onUnsupported: (type: string, resident: ResidentActor, seq: number, problem: Unsupported) => void,
  ) {
    this.#types = new Map(
      [...definitions].map((definition) => [definition.type, { definition, since: [], owed: [] }]),
    )
    this.#onTaken = onTaken
    this.#onUnsupported = onUnsupported
  }

  of(type: string): TouchedActors | undefined {
    return this.#types.get(type)
  }

  /** Call before the first command that runs on this actor after the last `mark()`. */
  touch(touched: TouchedActors, resident: ResidentActor): void {
    if (resident.change === "owed") this.#saved.push(this.#rowOf(touched.definition, resident))
    resident.change = "touched"
    touched.since.push(resident)
  }

  /**
   * Replaces the actors touched since the last `mark()` by their encoded rows. Rows live outside the
   * JavaScript heap, and the next checkpoint takes them unchanged. An actor whose state cannot be encoded
   * stays active until that checkpoint.
   */
  deactivateTouched(): void {
    for (const { definition, since } of this.#types.values())
      for (const resident of since) {
        if (resident.actor instanceof EncodedActor || resident.actor instanceof FrozenActor) continue
        const row = encodeActorRow(definition.version, resident)
        if (row instanceof Unsupported) continue
        resident.actor = new EncodedActor(row)
        resident.answers = undefined // now stored in the row
        resident.undo = undefined
      }
  }

  /**
   * Starts a checkpoint at `seq`: every actor touched so far now owes it a row. All rows of the previous
   * checkpoint must have been taken.
   */
  mark(seq: number): void {
    invariant(this.owed === 0, "all rows of a checkpoint must be taken before the next checkpoint starts")
    this.#markedSeq = seq
    for (const touched of this.#types.values()) {
      for (const resident of touched.since) resident.change = "owed"
      touched.owed = touched.since.toReversed()
      touched.since = []
    }
  }

  /**
   * Upper bound on the rows that the checkpoint has yet to take. A row encoded early counts twice until
   * `take()` reaches its actor.
   */
  get owed(): number {
    let count = this.#saved.length
    for (const { owed } of this.#types.values()) count += owed.length
    return count
  }

  /**
   * Returns up to `countMax` rows for the current checkpoint.
   *
   * An actor whose state cannot be restored exactly is replaced by its restorable form. An actor whose state
   * is not plain data is frozen, and refuses every command after the marked position. All replicas do this
   * identically.
   */
  take(countMax = Number.POSITIVE_INFINITY): ReadonlyArray<ActorRow> {
    const rows = this.#saved.splice(0, countMax)
    for (const { definition, owed } of this.#types.values())
      while (rows.length < countMax) {
        const resident = owed.pop()
        if (resident === undefined) break
        if (resident.change === "owed") rows.push(this.#rowOf(definition, resident))
      }
    return rows
  }

  #rowOf(definition: ActorDefinition, resident: ResidentActor): ActorRow {
    const { key, actor } = resident
    resident.change = "none"
    resident.undo = undefined
    const row = actor instanceof EncodedActor ? actor.bytes : encodeActorRow(definition.version, resident)
    const bytes = row instanceof Unsupported ? this.#repair(definition, resident, row) : row
    this.#onTaken(resident, bytes.length, this.#markedSeq)
    return { type: definition.type, key, bytes }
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
 * Round-trips the actor through the value encoding: shared objects become copies, and a Buffer becomes a
 * Uint8Array. Returns undefined if the state is not plain data.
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
 * Maximum number of values in a repaired actor. Copying nested shared objects can double the count at each
 * level.
 */
const REPAIRED_VALUES_MAX = 1_000_000
const DEPTH_MAX = 64

/**
 * Counts values, counting a shared object once per path. Returns Infinity if the value is cyclic or too deep
 * to encode.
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

/** Freezes an actor whose state is not plain data, so that it refuses all further calls. Returns its row. */
function freeze({ version }: ActorDefinition, resident: ResidentActor, { message }: Unsupported): Uint8Array {
  const frozen = new FrozenActor(message)
  resident.actor = frozen
  return encodeFrozenRow(version, frozen)
}
