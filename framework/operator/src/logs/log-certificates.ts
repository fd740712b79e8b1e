import { type Connection, type LogRef, LogUnavailable, openLogTail } from "@lockstep/nats"
import type { DurableCheckpointFinder, ReplicationMode } from "@lockstep/replication"

/** Reading the log fails after this long without progress. */
const READ_TIMEOUT_MS = 10_000

/**
 * Reads a partition's log from position `from` to its current end, and collects the attestations: the entries in which replicas
 * report their checkpoints.
 */
export async function readCertificates(
  connection: Connection,
  { group, partition }: LogRef,
  mode: ReplicationMode,
  from = 1,
): Promise<{
  readonly certificates: DurableCheckpointFinder
  readonly firstSeq: number
  readonly lastSeq: number
}> {
  const read = Promise.withResolvers<Awaited<ReturnType<typeof readCertificates>>>()
  let log: { certificates: DurableCheckpointFinder; firstSeq: number; lastSeq: number } | undefined
  let [reached, reason] = [0, "timed out reading the log"]
  const giveUp = setTimeout(
    () =>
      read.reject(
        new LogUnavailable(
          connection.nats.getServer(),
          reason,
          "Check that this NATS user has permission to read the log.",
        ),
      ),
    READ_TIMEOUT_MS,
  )
  const tail = openLogTail(
    connection,
    { group, partition, from: () => from },
    {
      onLogInfo: ({ firstSeq: first, lastSeq, roster }) => {
        const firstSeq = Math.max(1, first) // a log that was always empty reports 0
        log = { certificates: mode.certificates({ from: firstSeq, roster }), firstSeq, lastSeq }
        if (lastSeq < firstSeq) read.resolve(log)
      },
      onUnavailable: (detail) => void (reason = detail), // the tail reattaches by itself
      onEntries: (entries) => {
        log?.certificates.read(entries)
        const seq = entries.at(-1)?.seq ?? 0
        // Only new entries reset the timeout: the tail may keep restarting without progress.
        if (seq > reached) giveUp.refresh()
        reached = Math.max(reached, seq)
        if (log !== undefined && seq >= log.lastSeq) read.resolve(log)
      },
    },
  )
  try {
    return await read.promise
  } finally {
    clearTimeout(giveUp)
    tail.close()
  }
}
