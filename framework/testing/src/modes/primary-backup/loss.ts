import type { CallRecord } from "../../cluster/caller.ts"
import type { TermAnnouncement } from "./history-recorder.ts"
import type { ReferenceExecution } from "../../world-checks/order.ts"

/**
 * Returns the acknowledged commands that were lost. An acknowledgement tells the caller at which journal
 * position the command was executed. A command counts as lost if the primary's journal does not have the
 * command at that position, even if a retry executed the command at another position.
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
 * Checks that the group reported a possible data loss for every call in `lost`. At each failover, replicas
 * report the journal position at which the new primary starts. They also report `lossWindow`, the number of
 * following positions whose writes may have been lost. The position of every lost call must lie in one of
 * these reported ranges.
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
