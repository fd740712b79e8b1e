import {
  type ByteSlice,
  bytesOf,
  decode,
  decodeOutcomes,
  encode,
  type Outcome,
  refusalReasonOf,
  sliceOf,
} from "@lockstep/core"
import type { ActorMethod } from "../actor-class.ts"
import { NOT_A_LIST } from "../argument-bytes.ts"
import { hasIdempotencyKey } from "../idempotency.ts"

/**
 * Returns the call to send instead of one that was refused because it has `passed`, which rules up to 5 do not know.
 * Nothing has been executed then. Returns undefined for any other outcome.
 */
export function callForEarlierRules(
  member: ActorMethod,
  sent: ByteSlice,
  outcome: Outcome,
): ByteSlice | undefined {
  return outcome._tag === "Refused" && outcome.detail === NOT_A_LIST
    ? withoutPassedDigest(member, sent)
    : undefined
}

/** Like {@link callForEarlierRules}, for a workflow's step and its encoded outcome. */
export function stepForEarlierRules(
  member: ActorMethod,
  sent: Uint8Array,
  outcome: Uint8Array,
): Uint8Array | undefined {
  const [refusal] = refusalReasonOf(outcome) === "InvalidArgument" ? decodeOutcomes(outcome, 1) : []
  const call = refusal && callForEarlierRules(member, sliceOf(sent), refusal)
  return call && bytesOf(call)
}

/** Returns a call in the form that rules up to 5 read, or undefined if it has that form. */
export function withoutPassedDigest({ form }: ActorMethod, sent: ByteSlice): ByteSlice | undefined {
  if (!hasIdempotencyKey(sent)) return undefined
  const { passed, ...call } = decode(bytesOf(sent)) as { readonly passed?: string } // the sender has encoded it
  return passed === undefined ? undefined : sliceOf(encode(call, "call", form))
}
