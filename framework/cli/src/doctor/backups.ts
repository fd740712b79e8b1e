import { GroupName } from "@lockstep/core"
import { type Connection, readBackupTime } from "@lockstep/nats"
import { formatCountOf } from "@lockstep/operator/text"
import type { DoctorObservation } from "./finding.ts"

/** The age from which a backup counts as old, if the manifest has no schedule. */
const UNSCHEDULED_AGE_MS_MAX = 7 * 24 * 3_600_000

/** The start time of each group's last good backup. Undefined for a group that has none. */
export type BackupTimes = ReadonlyMap<string, number | undefined>

export async function readBackupTimes(
  connection: Connection,
  groups: ReadonlyArray<{ readonly group: string }>,
): Promise<BackupTimes> {
  return new Map(
    await Promise.all(
      groups.map(async ({ group }) => [group, await readBackupTime(connection, GroupName(group))] as const),
    ),
  )
}

/** Warns of each group that has missed two scheduled backups. Finds nothing in a project that makes no backups. */
export function checkBackups(
  times: BackupTimes,
  { everyMs, nowMs }: { readonly everyMs: number | undefined; readonly nowMs: number },
): ReadonlyArray<DoctorObservation> {
  if (everyMs === undefined && [...times.values()].every((timeMs) => timeMs === undefined)) return []
  const ageMsMax = everyMs === undefined ? UNSCHEDULED_AGE_MS_MAX : 2 * everyMs
  const remedy =
    everyMs === undefined
      ? "run lockstep backup, or set backups in the manifest (docs/operating/backup.md)"
      : "run lockstep backup. If a scheduled backup was due, look in its output for the cause"
  return Array.from(times, ([group, timeMs]) => {
    if (timeMs === undefined)
      return { found: `no backup of group ${group} is recorded`, remedy, isWarning: true }
    const found = `the last good backup of group ${group} is ${formatAge(nowMs - timeMs)} old (${new Date(timeMs).toISOString()})`
    return nowMs - timeMs > ageMsMax ? { found, remedy, isWarning: true } : { note: found }
  })
}

function formatAge(ageMs: number): string {
  const minutes = Math.max(0, Math.floor(ageMs / 60_000))
  if (minutes < 120) return formatCountOf(minutes, "minute")
  const hours = Math.floor(minutes / 60)
  return hours < 48 ? `${hours} hours` : `${Math.floor(hours / 24)} days`
}
