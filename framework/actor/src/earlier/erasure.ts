import {
  decode,
  encode,
  encodeState,
  LEGACY_FORM,
  NESTING_DEPTH_MAX,
  Unsupported,
  invariant,
} from "@lockstep/core"
import type { ActorDefinition } from "../actor-class.ts"
import type { ResidentActor } from "../resident-actor.ts"
import { actorFromFields, actorFromState, encodeActorRow, erasureReasonOf, FrozenActor } from "../row.ts"
import type { UncaughtError } from "../invoker.ts"
import { classUnder } from "./class-view.ts"

// This file handles a state that the encoder of execution rules 2 to 4 refuses. Its results may never change, because
// the attestations in old logs cover them.

/** Encodes actors as the checkpoints of those rules did, and collects the actors that this erases. */
export class Erasures {
  /** Whether the replica has loaded a checkpoint with an erased actor. */
  hasLoaded = false
  readonly #erased: Array<ErasedActor> = []
  readonly #repair: Repair
  readonly #report: (uncaught: UncaughtError) => void

  constructor(report: (uncaught: UncaughtError) => void, repair: Repair = repairOrErase) {
    this.#report = report
    this.#repair = repair
  }

  readonly add: ErasureListener = (actor) => void this.#erased.push(actor)

  /** Returns and clears the actors that have been erased since the last call. */
  take(): ReadonlyArray<ErasedActor> {
    return this.#erased.splice(0)
  }

  loaded(row: Uint8Array): void {
    this.hasLoaded ||= erasureReasonOf(row) !== undefined
  }

  /** Returns an actor's row for a checkpoint. Returns undefined if the checkpoint's rules can store every state. */
  rowOf(
    definition: ActorDefinition,
    resident: ResidentActor,
    checkpoint: { readonly seq: number; readonly semantics: number },
  ): Uint8Array | undefined {
    if (classUnder(checkpoint.semantics, definition).form !== LEGACY_FORM) return undefined
    const row = resident.rowOf(definition, "nothing")
    if (!(row instanceof Unsupported)) return row
    this.#report({
      target: `${definition.type}(${JSON.stringify(resident.key)})`,
      seq: checkpoint.seq,
      error: `the actor's state cannot be stored in a checkpoint unchanged. Lockstep tried to convert the state to plain data; if the conversion failed, the actor now refuses all calls. Cause: ${row.message}`,
    })
    resident.actor = this.#repair(definition, resident, this.add)
    return this.rowOf(definition, resident, checkpoint)
  }
}

/**
 * Returns the instance that a checkpoint stores and keeps in the actor's place. Shared objects are duplicated, keys are
 * sorted, and each Buffer becomes a Uint8Array. If that does not help, the actor is erased: only a reason remains.
 */
const repairOrErase: Repair = (definition, resident, onErased) => {
  const { actor, answers } = resident
  const repaired = asPlainTree(definition, actor) ?? actor
  const row = encodeActorRow(definition.version, { actor: repaired, answers }, LEGACY_FORM)
  return row instanceof Unsupported ? erase(definition, resident, row.message, onErased) : repaired
}

/** The salvaged row of an actor that these rules erase. */
export interface ErasedActor {
  readonly type: string
  readonly key: string
  readonly reason: string
  readonly row: Uint8Array
  /** The path of the first value that was not data. */
  readonly loss: string | undefined
  /** Whether the row has the changes of a command that overflowed the stack. */
  readonly hasOverflowed: boolean
}

export type ErasureListener = (actor: ErasedActor) => void
export type Repair = (
  definition: ActorDefinition,
  resident: ResidentActor,
  onErased: ErasureListener,
) => object

/** Like {@link repairOrErase}, for an operator's replay, which goes on where replicas fail. */
export const repairOrRescue: Repair = (definition, resident, onErased) => {
  try {
    return repairOrErase(definition, resident, onErased)
  } catch {
    const reason = "a getter or a proxy in its state throws, which stops the partition instead"
    return erase(definition, resident, reason, onErased)
  }
}

function erase(
  { type, version, values }: ActorDefinition,
  resident: ResidentActor,
  reason: string,
  onErased: ErasureListener,
): FrozenActor {
  let loss: string | undefined
  const row = encodeActorRow(version, resident, values.wire, {
    accepts: "losses",
    onEncoded: (encoded) => (loss = encoded.loss?.path),
  })
  invariant(!(row instanceof Unsupported), "a salvage never fails")
  onErased({ type, key: resident.key, reason, row, loss, hasOverflowed: reason === NO_SNAPSHOT })
  return new FrozenActor(reason)
}

function asPlainTree(definition: ActorDefinition, actor: object): object | undefined {
  if (countValues(actor, new Map(), 0) > REPAIRED_VALUES_MAX) return undefined
  try {
    const fields = decode(encode({ ...actor }, "value", LEGACY_FORM)) as object // an object was encoded
    return actorFromState(definition, encodeState(fields, LEGACY_FORM))
  } catch (cause) {
    if (cause instanceof Unsupported) return undefined
    throw cause
  }
}

/** Replacing shared objects with copies can double the state's size at each nesting level. */
const REPAIRED_VALUES_MAX = 1_000_000

/**
 * Returns the number of values nested in `value`, including itself. An object that is reachable by several
 * paths counts once for each path. Returns Infinity if the value is cyclic or too deep to encode.
 */
function countValues(value: unknown, known: Map<object, number>, depth: number): number {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return 1
  const before = known.get(value)
  if (before !== undefined) return before
  if (depth > NESTING_DEPTH_MAX) return Number.POSITIVE_INFINITY
  known.set(value, Number.POSITIVE_INFINITY)
  let count = 1
  const inside: Iterable<unknown> =
    value instanceof Map ? [...value].flat() : value instanceof Set ? value : Object.values(value)
  for (const each of inside) count += countValues(each, known, depth + 1)
  known.set(value, count)
  return count
}

/** Takes the journal's snapshot of a state. Returns a function that restores the actor, or else erases it. */
export function cloneOrErase(
  definition: ActorDefinition,
  resident: ResidentActor,
  onErased: ErasureListener,
): () => object {
  try {
    const fields = structuredClone({ ...resident.actor })
    return () => actorFromFields(definition, { ...fields })
  } catch {
    return () => erase(definition, resident, NO_SNAPSHOT, onErased)
  }
}

const NO_SNAPSHOT =
  "a command overflowed the stack, and could not be undone because the state held a value that is not plain data"
