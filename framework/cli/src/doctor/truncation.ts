import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "@lockstep/nats"
import { type GroupStatusSnapshot, type LogReading, readLog } from "@lockstep/operator/readers"
import { formatBytes } from "@lockstep/operator/text"
import { needsTruncation } from "@lockstep/runtime"
import { printStderr } from "../subcommand.ts"
import { type DoctorObservation } from "./finding.ts"

/** The truncation service looks at the logs every 5 s. After this long without a sign of it, it is absent. */
const IDLE_MS_MAX = 20_000
const POLL_INTERVAL_MS = 500

interface DueLog extends LogReading {
  readonly group: string
}

/**
 * Watches the logs that are due for truncation until each has been truncated, or until none has been for a while.
 * Returns at once if no log is due, so a young or idle group passes.
 */
export async function checkTruncation(
  connection: Connection,
  surveys: ReadonlyArray<GroupStatusSnapshot>,
): Promise<ReadonlyArray<DoctorObservation>> {
  const read = async (group: string, partition: number): Promise<DueLog> => ({
    group,
    ...(await readLog(connection, group, partition)),
  })
  const readings = surveys.flatMap(({ group, logs }) =>
    logs.filter(needsTruncation).map(({ partition }) => read(group, partition)),
  )
  const due = new Set((await Promise.all(readings)).filter(({ log }) => needsTruncation(log)))
  if (due.size === 0) return []
  printStderr("A log is half full. Waiting for the truncation service.")
  for (let activeMs = performance.now(); due.size > 0 && performance.now() - activeMs <= IDLE_MS_MAX;) {
    await sleep(POLL_INTERVAL_MS)
    for (const first of due) {
      if ((await read(first.group, first.log.partition)).log.firstSeq <= first.log.firstSeq) continue
      due.delete(first)
      activeMs = performance.now()
    }
  }
  return Array.from(due, ({ group, log: { partition, bytes, bytesMax } }) => {
    const size = Number.isFinite(bytesMax)
      ? `${formatBytes(bytes)} of ${formatBytes(bytesMax)}`
      : formatBytes(bytes)
    return {
      found: `the log of partition ${partition} of group ${group} uses ${size}, but is not being truncated`,
      remedy:
        "start the truncation service, or look in its output for the cause, such as a key that it cannot read or that was retired; if it reports no error, look for checkpoint-failed in the replicas' output",
    }
  })
}
