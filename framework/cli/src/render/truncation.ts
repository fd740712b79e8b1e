import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition } from "@lockstep/core"
import { type Connection, openConnection, readStreamInfo, streamName } from "@lockstep/nats"
import { truncateLogs } from "@lockstep/runtime"
import { errorMessageOf } from "../failure.ts"
import { operatorConnectionOf } from "../keys/operator.ts"
import { loadClasses } from "../manifest/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { print, printStderr } from "../subcommand.ts"

const INTERVAL_MS = 5000
/** Truncation starts once a log has used this fraction of its maximum size. */
const USED_FRACTION_MIN = 0.4
/** Fraction of a log's entries that is retained before the checkpoint, for replicas that lag slightly. */
const RETAINED_FRACTION = 0.1

/**
 * Truncates the logs periodically until `signal` aborts. Runs as a separate process with the operator's key:
 * replicas are not allowed to purge a log, because that permission could destroy it.
 */
export async function runTruncationLoop(manifest: Manifest, signal: AbortSignal): Promise<void> {
  const operator = operatorConnectionOf(manifest)
  const { mode } = await loadClasses(manifest)
  while (!signal.aborted) {
    try {
      await using connection = await openConnection({ ...operator, name: "lockstep-truncation" })
      const marginEntries = await marginOf(connection, manifest)
      if (marginEntries !== undefined)
        print(JSON.stringify(await truncateLogs({ ...operator, group: manifest.group, mode, marginEntries })))
    } catch (cause) {
      printStderr(`Log truncation failed, retrying: ${errorMessageOf(cause)}`)
    }
    await sleep(INTERVAL_MS, undefined, { signal }).catch(() => undefined)
  }
}

/** Returns how many entries to retain before the checkpoint, or undefined if no log needs truncation yet. */
async function marginOf(
  connection: Connection,
  { group, partitions }: Manifest,
): Promise<number | undefined> {
  const logs = await Promise.all(
    Array.from({ length: partitions }, (_, i) =>
      readStreamInfo(connection, streamName(GroupName(group), Partition(i))),
    ),
  )
  const filling = logs.flatMap((log) =>
    log !== undefined && log.state.bytes > USED_FRACTION_MIN * log.config.max_bytes ? log.state.messages : [],
  )
  return filling.length === 0 ? undefined : Math.floor(RETAINED_FRACTION * Math.min(...filling))
}
