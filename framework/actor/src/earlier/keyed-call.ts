import { type ByteSlice, bytesOf, decode, encode, type Outcome, sliceOf } from "@lockstep/core"
import type { ActorMethod } from "../actor-class.ts"
import { NOT_A_LIST } from "../argument-bytes.ts"
import { hasIdempotencyKey } from "../idempotency.ts"

/**
 * Returns the call to send instead of one that was refused because it has `passed`, which rules up to 5 do not know.
 * Nothing has been executed then. Returns undefined for any other outcome.
 */
export function callForEarlierRules(
  { form }: ActorMethod,
  sent: ByteSlice,
  outcome: Outcome,
): ByteSlice | undefined {
  if (outcome._tag !== "Refused" || outcome.detail !== NOT_A_LIST || !hasIdempotencyKey(sent))
    return undefined
  const { passed, ...call } = decode(bytesOf(sent)) as { readonly passed?: string } // the client has encoded it
  return passed === undefined ? undefined : sliceOf(encode(call, "call", form))
}
