import type { CallRecord } from "../../cluster/caller.ts"

/**
 * Checks the queries that allow bounded staleness. Such a query must see every call that completed more than
 * `maxStalenessMs` before the query started. The query must also see every earlier call by the same client.
 *
 * This function compares only the journal positions that the calls reported. Other checkers verify that each
 * result matches the actor's state at the reported position.
 */
export function checkBoundedStaleness(
  records: ReadonlyArray<CallRecord>,
  clocks: {
    /** Maximum clock drift, as a fraction of elapsed time. */
    readonly rateError: number
  },
): ReadonlyArray<string> {
  const answered = records.filter(({ output }) => output !== undefined)
  return answered.flatMap((query) => {
    if (typeof query.reads !== "object") return []
    const { reads, calledAtMs, seq = 0 } = query
    const boundMs = (Math.ceil(reads.maxStalenessMs) + 1) / (1 - clocks.rateError)
    const missed = answered.filter(
      (other) =>
        (other.seq ?? 0) > seq &&
        (other.returnedAtMs ?? Infinity) < calledAtMs - (other.client === query.client ? 0 : boundMs),
    )
    return missed
      .slice(0, 1)
      .map(
        (other) =>
          `stale read: query ${query.id} started at ${calledAtMs.toFixed(1)} ms and read position ${seq}, but ${other.id} had completed at ${other.returnedAtMs?.toFixed(1)} ms with position ${other.seq}`,
      )
  })
}
