import type { CallRecord } from "../../cluster/caller.ts"
import type { LeaderlessRun } from "./run.ts"
import type { CallWithSeenWrites } from "./observations.ts"

/**
 * A stale read: a call did not see a write, although another call had already returned that write to its
 * caller before this call started.
 */
export interface MissedWrite {
  readonly record: CallRecord
  readonly detail: string
  /** True if the stale read is acceptable, because a write quorum of disks had lost the write. */
  readonly isExcused: boolean
}

/**
 * Finds stale reads. A call in `later` must see every write that a call in `earlier` had returned before the
 * `later` call started. For this check, a command returns its own write, and a query returns all writes that
 * it saw.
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
