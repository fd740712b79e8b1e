import { encode } from "@lockstep/core"
import type { CallRecord } from "../../cluster/caller.ts"
import type { ReferenceExecutor } from "./reference.ts"

/** Returns a message for each read whose result is not that of the log's position that it names. */
export function findWrongReads(
  reads: ReadonlyArray<CallRecord>,
  reference: ReferenceExecutor,
): ReadonlyArray<string> {
  return reads.flatMap(({ id, call, seq, output }) =>
    output === undefined || encode(output).equals(encode(reference.reads.get(id)))
      ? []
      : `call ${id} (${call.member}) has a result that its actor did not have at position ${seq}`,
  )
}

/** Returns a message for each read that is older than a result which its client had before the call. */
export function findReadsBackInTime(
  reads: ReadonlyArray<CallRecord>,
  all: ReadonlyArray<CallRecord>,
): ReadonlyArray<string> {
  return reads.flatMap(({ id, client, calledAtMs, seq = Infinity }) => {
    const seen = all.find(
      (one) => one.client === client && (one.returnedAtMs ?? Infinity) < calledAtMs && (one.seq ?? 0) > seq,
    )
    return seen === undefined
      ? []
      : `call ${id} read position ${seq}, after call ${seen.id} had returned from position ${seen.seq}`
  })
}
