import { type GroupName, Partition } from "@lockstep/core"
import type { Connection } from "../connection/connection.ts"
import { readStreamInfo } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"
import { streamName } from "../log/subjects.ts"

/** Metadata key of a group's first log: when its last good backup began, in ISO 8601. */
const BACKUP_TIME_KEY = "lockstep.backed_up"

/**
 * Returns when the group's last good backup began, in milliseconds since the Unix epoch. Undefined if none is
 * recorded. Rejects with LogUnavailable.
 */
export async function readBackupTime(connection: Connection, group: GroupName): Promise<number | undefined> {
  const info = await readStreamInfo(connection, streamName(group, Partition(0)))
  const timeMs = Date.parse(info?.config.metadata?.[BACKUP_TIME_KEY] ?? "")
  return Number.isNaN(timeMs) ? undefined : timeMs
}

/** Records the time that {@link readBackupTime} returns. Rejects with LogUnavailable. */
export function writeBackupTime(connection: Connection, group: GroupName, timeMs: number): Promise<void> {
  return updateStream(connection, streamName(group, Partition(0)), ({ metadata }) => ({
    metadata: { ...metadata, [BACKUP_TIME_KEY]: new Date(timeMs).toISOString() },
  }))
}
