import type { CallRecord } from "../../cluster/caller.ts"
import type { TermAnnouncement } from "./history-recorder.ts"
import type { ReferenceExecution } from "../../checkers/order.ts"

/**
 * Returns the acknowledged commands that the primary's history does not contain at the position reported to
 * the caller. This includes a command that was lost and then executed at a different position by a retry.
 */
export function lostCalls(
  records: ReadonlyArray<CallRecord>,
  executions: ReadonlyMap<string, ReadonlyArray<Pick<ReferenceExecution, "seq">>>,
): ReadonlyArray<CallRecord> {
  return records.filter(({ id, output, reads, seq }) => {
    const isCommand = output !== undefined && reads === undefined
    return isCommand && executions.get(id)?.some((execution) => execution.seq === seq) !== true
  })
}

/**
 * Checks that a failover reported the possible loss of every lost call. Each failover reports the position at
 * which the new primary starts, and a `lossWindow`. A lost call must lie within the `lossWindow` positions
 * after such a start position.
 */
export function checkLossWasReported(
  lost: ReadonlyArray<Pick<CallRecord, "id" | "seq">>,
  announcements: ReadonlyArray<Pick<TermAnnouncement, "report">>,
): ReadonlyArray<string> {
  const windows = new Map(announcements.map(({ report }) => [report.term, report]))
  return lost.flatMap(({ id, seq = 0 }) => {
    const isReported = [...windows.values()].some(
      ({ position, lossWindow }) => seq > position && seq <= position + lossWindow,
    )
    return isReported
      ? []
      : [
          `${id} was acknowledged at position ${seq} and then lost, but no failover reported a possible loss at that position`,
        ]
  })
}
