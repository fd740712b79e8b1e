import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "@lockstep/nats"
import {
  findLogCopy,
  type GroupStatusSnapshot,
  type LogReading,
  pollServers,
  readLog,
} from "@lockstep/operator/readers"
import { formatBytes } from "@lockstep/operator/text"
import { needsTruncation } from "@lockstep/runtime"
import { printStderr } from "../subcommand.ts"
import { type DoctorObservation } from "./finding.ts"

/** The truncation service looks at the logs every 5 s. After this long without a sign of it, it is absent. */
const IDLE_MS_MAX = 20_000
const POLL_INTERVAL_MS = 500
/** A service of 0.2.0 reads a log before it truncates it. It reads one of this size well within the idle time. */
const SMALL_LOG_BYTES_MAX = 128 * 1024 ** 2

interface DueLog extends LogReading {
  readonly group: string
}

/**
 * Watches the logs that are due for truncation until each has been truncated, or until nothing works on them.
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
  using activity = new TruncationActivity(connection, due)
  while (due.size > 0 && !activity.hasCeased) {
    await sleep(POLL_INTERVAL_MS)
    for (const first of due) {
      if ((await read(first.group, first.log.partition)).log.firstSeq <= first.log.firstSeq) continue
      due.delete(first)
      activity.restart()
    }
  }
  return Array.from(due, ({ group, log: { partition, bytes, bytesMax } }) => {
    const size = Number.isFinite(bytesMax)
      ? `${formatBytes(bytes)} of ${formatBytes(bytesMax)}`
      : formatBytes(bytes)
    const state = `the log of partition ${partition} of group ${group} uses ${size}`
    if (!activity.isVisible && bytes > SMALL_LOG_BYTES_MAX)
      return { unexamined: `${state}, and the servers do not report whether it is being read for truncation` }
    return {
      found: `${state}, but is not being truncated`,
      remedy:
        "start the truncation service, or look in its output for the cause, such as a key that it cannot read or that was retired; if it reports no error, look for checkpoint-failed in the replicas' output",
    }
  })
}

/**
 * Tracks the consumers that read old entries of the due logs, as a service of 0.2.0 does before it truncates.
 * Reading a large log takes minutes.
 */
class TruncationActivity implements Disposable {
  /** Whether the servers report their consumers. */
  isVisible = false
  readonly #positions = new Map<string, number>()
  readonly #polling: Disposable
  #startedMs = performance.now()
  #activeMs = performance.now()

  constructor(connection: Connection, due: ReadonlySet<DueLog>) {
    this.#polling = pollServers(connection, "consumers", (reply) => {
      this.isVisible ||= reply.data.account_details.length > 0
      for (const { logId, log } of due)
        for (const { name, delivered } of findLogCopy(reply, logId)?.consumer_detail ?? [])
          if (delivered.stream_seq < log.lastSeq) this.#note(`${logId} ${name}`, delivered.stream_seq)
    })
  }

  get hasCeased(): boolean {
    return performance.now() - this.#activeMs > IDLE_MS_MAX
  }

  /** Allows the service time for the next log. */
  restart(): void {
    this.#startedMs = this.#activeMs = performance.now()
  }

  [Symbol.dispose](): void {
    this.#polling[Symbol.dispose]()
  }

  #note(consumer: string, seq: number): void {
    const before = this.#positions.get(consumer)
    // ignore later attempts, because a service that may not purge reads the log again and again
    if (before === undefined && performance.now() - this.#startedMs > IDLE_MS_MAX) return
    if (before !== undefined && seq > before) this.#activeMs = performance.now()
    this.#positions.set(consumer, Math.max(seq, before ?? 0))
  }
}
