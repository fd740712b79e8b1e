import type { Manifest } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"

/** The manifest's `backups`, with its times in each supervisor's notation. All count from Sunday, 00:00 UTC. */
export type BackupSchedule = NonNullable<Manifest["backups"]> & Times

interface Times {
  readonly cron: string
  /** A systemd calendar event. */
  readonly calendar: string
}

/** Returns the manifest's schedule, if it has one. Throws a `Failure` if no supervisor can keep it. */
export function backupScheduleOf({ backups, placeOf }: Manifest): BackupSchedule | undefined {
  if (backups === undefined) return undefined
  const times = timesOf(backups.every / 60_000)
  if (times === undefined)
    throwIfManifestErrors([
      `${placeOf("backups", "every")}: backups.every must be minutes that divide an hour, hours that divide a day, or 7 days: for example 15min, 6h or 1 day`,
    ])
  if (/^~|:|\\/.test(backups.to))
    throwIfManifestErrors([
      `${placeOf("backups", "to")}: backups.to must be a folder, without ~, : or \\. For an object store, copy that folder with the store's tool`,
    ])
  return times && { ...backups, ...times }
}

/** Returns the arguments of `lockstep` for one scheduled backup. */
export function backupArguments({ keep }: BackupSchedule, folder: string): ReadonlyArray<string> {
  return ["backup", "--to", folder, "--keep", String(keep)]
}

function timesOf(minutes: number): Times | undefined {
  const hours = minutes / 60
  if (hours === 7 * 24) return { cron: "0 0 * * 0", calendar: "Sun 00:00 UTC" }
  if (hours === 24) return { cron: "0 0 * * *", calendar: "00:00 UTC" }
  if (Number.isInteger(hours) && 24 % hours === 0)
    return { cron: `0 */${hours} * * *`, calendar: `00/${hours}:00 UTC` }
  if (Number.isInteger(minutes) && 60 % minutes === 0)
    return { cron: `*/${minutes} * * * *`, calendar: `*:00/${minutes} UTC` }
  return undefined
}
