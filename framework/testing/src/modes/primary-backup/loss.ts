import type { CallRecord } from "../../cluster/caller.ts"
import type { TermAnnouncement } from "./history-recorder.ts"
import type { ReferenceExecution } from "../../checkers/order.ts"

/**
 * Returns the acknowledged commands that are missing from the history at their acknowledged position.
 * Includes commands that were lost and then executed elsewhere by a retry.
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
 * Checks that every lost call lies in a loss window that a failover reported: after the new primary's start
 * position, and at most `lossWindow` positions beyond it.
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
          `${id} was acknowledged at position ${seq} and then lost, but no failover reported a possible loss there`,
        ]
  })
}
