import { setTimeout as sleep } from "node:timers/promises"
import { truncateLogsIfHalfFull } from "@lockstep/runtime"
import { errorMessageOf } from "../failure.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { loadClasses } from "../manifest/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { print, printStderr } from "../subcommand.ts"

const INTERVAL_MS = 5000

/**
 * Truncates the logs periodically until `signal` aborts. This loop runs in a separate process that connects
 * with the operator's key. Replicas do not truncate logs themselves, because the required purge permission
 * would let a faulty replica destroy a log.
 */
export async function runTruncationLoop(manifest: Manifest, signal: AbortSignal): Promise<void> {
  const operator = operatorConnectionOptionsOf(manifest)
  const { mode } = await loadClasses(manifest)
  while (!signal.aborted) {
    try {
      const logs = await truncateLogsIfHalfFull({ ...operator, group: manifest.group, mode })
      if (logs.length > 0) print(JSON.stringify(logs))
    } catch (cause) {
      printStderr(`Log truncation failed, retrying: ${errorMessageOf(cause)}`)
    }
    await sleep(INTERVAL_MS, undefined, { signal }).catch(() => undefined)
  }
}
