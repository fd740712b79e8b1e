import type { CallRecord } from "../../cluster/caller.ts"
import type { LeaderlessRun } from "./run.ts"
import type { Sight } from "./sights.ts"

/** A call has not seen a deed that was told of before it began. */
export interface Miss {
  readonly record: CallRecord
  readonly detail: string
  /** The mode does not promise it, after what disks have lost. */
  readonly isExcused: boolean
}

/** What each of `later` has missed of what `earlier` had told by then: commands their own deeds, queries all that they saw. */
export function missesOf(
  { losses }: LeaderlessRun,
  { earlier, later }: Readonly<Record<"earlier" | "later", ReadonlyArray<Sight>>>,
): ReadonlyArray<Miss> {
  const told = new Map<string, CallRecord>()
  for (const { record, deed, saw } of earlier)
    for (const name of deed === undefined ? saw : [deed])
      if (endOf(record) < endOf(told.get(name))) told.set(name, record)
  const byKey = Map.groupBy(told, ([, { call }]) => call.key)
  return later.flatMap(({ record, saw }) =>
    (byKey.get(record.call.key) ?? [])
      .filter(([deed, by]) => endOf(by) < record.calledAtMs && !saw.has(deed))
      .map(([deed, by]) => ({
        record,
        detail: `${record.id}, called at ${Math.round(record.calledAtMs)} ms, did not see ${deed} in ${record.call.key}, which ${by.id} was told of at ${Math.round(endOf(by))} ms`,
        isExcused: losses.excuses(deed, record),
      })),
  )
}

function endOf(record: CallRecord | undefined): number {
  return record?.returnedAtMs ?? Infinity
}
