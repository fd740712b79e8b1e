import {
  ByteReader,
  decodeState,
  digest,
  Malformed,
  NO_VALUES,
  Unsupported,
  type ValueForm,
} from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { Refusal } from "./admission.ts"
import { IdempotencyCache } from "./idempotency-cache.ts"
import {
  type ActorDecodedFromRow,
  encodeActorRow,
  EncodedActor,
  erasureReasonOf,
  FrozenActor,
} from "./row.ts"

// A rescued row may exceed a log entry, so it arrives in parts. They collect at the end of the erased actor's row, where
// checkpoints keep them. The actor refuses calls until the last part, so none can miss its idempotency key.
// Replicas vote on the refusal details in this file. Change them only with `SEMANTICS_VERSION`.

/** Only the last part has a `digest`, which covers the whole row. */
export type RescueCall = readonly [action: "rescue", part: Uint8Array, offset: number, digest?: string]

export function idempotencyKeysOf(row: Uint8Array): Uint8Array {
  const reader = contentsOf(row)
  return IdempotencyCache.takeFrom(decodeState(reader.raw(reader.remaining)))?.encoded ?? new Uint8Array()
}

/** Throws Unsupported. */
export function rescuedRowOf(version: number, fields: object, idempotencyKeys: Uint8Array): Uint8Array {
  const answers = idempotencyKeys.length === 0 ? undefined : new IdempotencyCache(idempotencyKeys)
  const row = encodeActorRow(version, { actor: fields, answers }, NO_VALUES.wire)
  if (row instanceof Unsupported) throw row
  return row
}

export function rescueCallsOf(row: Uint8Array, partBytesMax: number): ReadonlyArray<RescueCall> {
  return Array.from({ length: Math.ceil(row.length / partBytesMax) }, (_, index) => {
    const [start, end] = [index * partBytesMax, (index + 1) * partBytesMax]
    const part = row.subarray(start, end)
    return end < row.length ? ["rescue", part, start] : ["rescue", part, start, digest(row)]
  })
}

/** Returns undefined unless the actor is erased. */
export function erasedRowOf(actor: object): Uint8Array | undefined {
  const row = actor instanceof FrozenActor ? actor.row : undefined
  return row && erasureReasonOf(row) !== undefined ? row : undefined
}

/** Returns what takes the erased actor's place. That is another `FrozenActor`, except after the last part. */
export function addRescuedPart(
  definition: ActorDefinition,
  form: ValueForm,
  erased: Uint8Array,
  [, part, offset, expected]: RescueCall,
): ActorDecodedFromRow | Refusal {
  const reader = contentsOf(erased)
  const reason = reader.string()
  const row = Buffer.concat([erased.subarray(0, reader.position + offset), part])
  if (expected === undefined) return { actor: new FrozenActor(reason, { row }), answers: undefined }
  const whole = row.subarray(reader.position)
  const rescued =
    digest(whole) === expected
      ? activate(definition, form, new EncodedActor(whole))
      : "another import of this actor has interfered"
  return typeof rescued === "string" ? new Refusal("InvalidArgument", rescued) : rescued
}

/** Returns the actor, or the problem with its row. */
function activate(
  definition: ActorDefinition,
  form: ValueForm,
  row: EncodedActor,
): ActorDecodedFromRow | string {
  try {
    if (row.version !== definition.version && !definition.migrations.has(row.version))
      return `the class has no migration from version ${row.version}`
    const rescued = row.activate(definition, { runs: 1, form })
    rescued.answers?.checkOutcomes()
    return rescued.actor instanceof FrozenActor ? rescued.actor.reason : rescued
  } catch (cause) {
    return cause instanceof Malformed
      ? "the row or its idempotency keys are damaged"
      : "the class's constructor has failed"
  }
}

/** Skips a row's version and kind. */
function contentsOf(row: Uint8Array): ByteReader {
  const reader = new ByteReader(row)
  reader.varint()
  reader.byte()
  return reader
}
