import { type GroupName, Partition } from "@lockstep/core"
import { type Connection, readBackupTime, readStreamInfo, streamName } from "@lockstep/nats"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"
import { registeredMeter, registerMetricCollector } from "./instruments.ts"

const POLL_MS_MAX = 30_000

/**
 * Exports the age of a group's last backup until the connection closes, if one is expected every `everyMs`. Replicas
 * report it, because a backup that never starts can report nothing.
 */
export function exportBackupMetrics(
  connection: Connection,
  place: ReplicaLocation,
  everyMs: number | undefined,
): void {
  const meter = registeredMeter()
  if (meter === undefined || everyMs === undefined || !(everyMs > 0)) return
  const attributes = locationAttributes(place)
  let sinceMs: number | undefined
  const poll = async (): Promise<void> => {
    // While the log is unavailable, the last known backup keeps ageing.
    sinceMs = (await readStartOfAge(connection, place.group).catch(() => undefined)) ?? sinceMs
  }
  void poll()
  const timer = setInterval(() => void poll(), Math.min(everyMs, POLL_MS_MAX)).unref()
  const unregister = registerMetricCollector(meter, (report) => {
    report("backupInterval", everyMs / 1000, attributes)
    if (sinceMs !== undefined) report("backupAge", Math.max(0, Date.now() - sinceMs) / 1000, attributes)
  })
  void connection.closed.finally(() => {
    clearInterval(timer)
    unregister()
  })
}

async function readStartOfAge(connection: Connection, group: GroupName): Promise<number | undefined> {
  const backedUpMs = await readBackupTime(connection, group)
  if (backedUpMs !== undefined) return backedUpMs
  const info = await readStreamInfo(connection, streamName(group, Partition(0)))
  return info && Date.parse(info.created)
}
