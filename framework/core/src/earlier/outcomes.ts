import type { ByteWriter } from "../bytes.ts"
import { hasMark, isOutdatedClient } from "../client-capabilities.ts"
import {
  bareOutcomeOf,
  decodeOutcomes,
  encodeRefusedOutcome,
  isRolledBackOutcome,
  markOutcomeRolledBack,
  type RefusalReason,
  refusalReasonOf,
  withoutErrorMark,
} from "../outcome.ts"
import { partitioningInRefusal } from "../ownership.ts"

// Up to version 5 of the execution rules, replicas gave each client the outcomes that it could read. Attestations in
// old logs cover those bytes, so nothing in this file may change.

/** A call that a state machine has executed under version 5 of the execution rules, or an earlier one. */
export interface EarlierCall {
  readonly client: string
  readonly isListing: boolean
  /** False under version 2, whose outcomes have the first format for every client. */
  readonly hasDetailedOutcomes: boolean
}

/** Converts the last outcome in `writer`, which begins at `start`, to the one that the call's client got. */
export function downgradeOutcome(writer: ByteWriter, start: number, call: EarlierCall): void {
  const reader = call.hasDetailedOutcomes ? call.client : ""
  const isDetailed = /(_\d+|\bmemory)$/.test(reader)
  let outcome: Uint8Array = Buffer.from(writer.view().subarray(start))
  const isUndone = isRolledBackOutcome(outcome)
  if (isUndone) outcome = outcome.subarray(1)
  if (isOutdatedClient(reader)) outcome = bareOutcomeOf(outcome)
  if (!reads(reader, "h")) outcome = withoutErrorMark(outcome)
  const [refusal] = refusalReasonOf(outcome) === undefined ? [] : decodeOutcomes(outcome, 1)
  if (refusal?._tag === "Refused") {
    const detail =
      refusal.reason === "Forbidden" && !isDetailed ? refusal.detail : substituteFor(refusal, call)
    if (detail !== undefined) outcome = encodeRefusedOutcome("InvalidArgument", detail)
  }
  writer.truncate(start)
  writer.raw(outcome)
  if (isUndone && isDetailed) markOutcomeRolledBack(writer, start)
}

/** Returns the detail of the `InvalidArgument` that a client got in place of a refusal that it could not read. */
function substituteFor(
  { reason, detail }: { readonly reason: RefusalReason; readonly detail: string },
  { client, isListing }: EarlierCall,
): string | undefined {
  if (reason === "Stuck") return reads(client, "h") ? undefined : detail
  if (reason === "Backlogged") return reads(client, "q") ? undefined : detail
  if (reason === "Throttled" && !hasMark(client, "r"))
    return `the caller has exceeded its rate limit of ${detail.split(" ")[0]} calls per second`
  if (reason !== "Moved" || readsMoved(client)) return undefined
  if (isListing)
    return "the group has split its partitions, so a caller needs Lockstep 0.2.0 or later to list its keys"
  return partitioningInRefusal(detail)?.tags === true
    ? "the actor is in a partition that this version of Lockstep cannot find; upgrade the caller to 0.2.0 or later"
    : "the group has got more partitions since this caller connected; restart the caller, or upgrade it to Lockstep 0.2.0 or later"
}

export function readsMoved(client: string): boolean {
  return hasMark(client, "m")
}

function reads(client: string, mark: "q" | "h"): boolean {
  return hasMark(client, mark) || client.endsWith("memory")
}
