import { ByteReader, decodeState, encode, RESERVED_FIELD, ValueTag } from "@lockstep/core"
import { answersInTombstone, isDeletedRow, isTombstone } from "./deletion.ts"
import { IdempotencyCache } from "./idempotency-cache.ts"
import { erasureReasonOf } from "./row.ts"

/** The idempotency cache of a usable actor in memory, or else the actor's row. */
export type StoredAnswers = IdempotencyCache | Uint8Array | undefined

const FIELD_START = Buffer.concat([encode(RESERVED_FIELD), Buffer.of(ValueTag.Bytes)])

/**
 * Returns an actor's idempotency cache, if it has one. Runs no constructor, migration or value class. Throws Malformed
 * if the row is damaged.
 */
export function answersIn(stored: StoredAnswers): IdempotencyCache | undefined {
  if (!(stored instanceof Uint8Array)) return stored
  if (isDeletedRow(stored)) return undefined
  if (isTombstone(stored)) return answersInTombstone(stored)
  if (erasureReasonOf(stored) !== undefined) return undefined
  const row = new ByteReader(stored)
  row.varint() // the class's version
  row.byte() // the mark of a live actor
  const state = row.raw(row.remaining)
  const fields = new ByteReader(state, 1)
  fields.varint() // the number of fields
  if (FIELD_START.equals(fields.raw(Math.min(FIELD_START.length, fields.remaining))))
    return new IdempotencyCache(fields.bytes())
  // The legacy form sorts the fields, so the cache may be anywhere.
  return state.includes(FIELD_START) ? IdempotencyCache.takeFrom(decodeState(state)) : undefined
}
