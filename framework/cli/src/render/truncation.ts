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
/** Logs are left alone until one has used this part of its room, */
const ROOM_USED_MIN = 0.4
/** and then this part of its entries stays below the checkpoint, for replicas that are a little behind. */
const STAYS = 0.1

/** Replicas may not truncate, since whoever may purge a log can destroy it. So this runs beside them, with the operator's key. */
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
      tell(`Not truncated, trying again: ${reasonOf(cause)}`)
    }
    await sleep(EVERY_MS, undefined, { signal }).catch(() => undefined)
  }
}

/** Undefined while all logs have room, or are not made yet. */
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
