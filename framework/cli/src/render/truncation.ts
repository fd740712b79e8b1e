import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition } from "@lockstep/core"
import { type Connection, openConnection, streamInfo, streamName } from "@lockstep/nats"
import { truncateLogs } from "@lockstep/runtime"
import { reasonOf } from "../failure.ts"
import { operatorOf } from "../keys/operator.ts"
import { loadClasses } from "../manifest/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { print, tell } from "../verb.ts"

const EVERY_MS = 5000
/** Truncation starts once a log has used this fraction of its maximum size. */
const ROOM_USED_MIN = 0.4
/** Fraction of a log's entries that is retained before the checkpoint, for replicas that lag slightly. */
const STAYS = 0.1

/**
 * Truncates the logs periodically until `signal` aborts. Runs as a separate process with the operator's key:
 * replicas are not allowed to purge a log, because that permission could destroy it.
 */
export async function keepTruncating(manifest: Manifest, signal: AbortSignal): Promise<void> {
  const operator = operatorOf(manifest)
  const { mode } = await loadClasses(manifest)
  while (!signal.aborted) {
    try {
      await using connection = await openConnection({ ...operator, name: "lockstep-truncation" })
      const marginEntries = await marginOf(connection, manifest)
      if (marginEntries !== undefined)
        print(JSON.stringify(await truncateLogs({ ...operator, group: manifest.group, mode, marginEntries })))
    } catch (cause) {
      tell(`Log truncation failed, retrying: ${reasonOf(cause)}`)
    }
    await sleep(EVERY_MS, undefined, { signal }).catch(() => undefined)
  }
}

/** Returns how many entries to retain before the checkpoint, or undefined if no log needs truncation yet. */
async function marginOf(
  connection: Connection,
  { group, partitions }: Manifest,
): Promise<number | undefined> {
  const logs = await Promise.all(
    Array.from({ length: partitions }, (_, i) =>
      streamInfo(connection, streamName(GroupName(group), Partition(i))),
    ),
  )
  const filling = logs.flatMap((log) =>
    log !== undefined && log.state.bytes > ROOM_USED_MIN * log.config.max_bytes ? log.state.messages : [],
  )
  return filling.length === 0 ? undefined : Math.floor(STAYS * Math.min(...filling))
}
