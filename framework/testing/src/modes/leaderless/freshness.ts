import type { CallRecord } from "../../cluster/caller.ts"
import type { LeaderlessRun } from "./run.ts"
import type { CallWithSeenWrites } from "./observations.ts"

/**
 * A stale read: a call that did not see a write, although an earlier call had made or seen that write. The
 * earlier call had completed before the stale call started.
 */
interface MissedWrite {
  readonly record: CallRecord
  readonly detail: string
  /**
   * True if the stale read is acceptable, because the number of disks that had lost the write was at least
   * the write quorum size.
   */
  readonly isExcused: boolean
}

/**
 * Finds stale reads by comparing two lists of calls on the same actors. Suppose that call A from `earlier`
 * completed before call B from `later` started. If A made a write, B must see that write. If A only read the
 * actor, B must see every write that A saw.
 */
export function findMissedWrites(
  { losses }: LeaderlessRun,
  { earlier, later }: Readonly<Record<"earlier" | "later", ReadonlyArray<CallWithSeenWrites>>>,
): ReadonlyArray<MissedWrite> {
  const firstReportedBy = new Map<string, CallRecord>()
  for (const { record, deed, saw } of earlier)
    for (const name of deed === undefined ? saw : [deed])
      if (endOf(record) < endOf(firstReportedBy.get(name))) firstReportedBy.set(name, record)
  const byKey = Map.groupBy(firstReportedBy, ([, { call }]) => call.key)
  return later.flatMap(({ record, saw }) =>
    (byKey.get(record.call.key) ?? [])
      .filter(([deed, by]) => endOf(by) < record.calledAtMs && !saw.has(deed))
      .map(([deed, by]) => ({
        record,
        detail: `stale read: call ${record.id} started at ${Math.round(record.calledAtMs)} ms and did not see write ${deed} to actor ${record.call.key}, although call ${by.id} had made or seen that write and had completed at ${Math.round(endOf(by))} ms`,
        isExcused: losses.excuses(deed, record),
      })),
  )
}

function endOf(record: CallRecord | undefined): number {
  return record?.returnedAtMs ?? Infinity
}
