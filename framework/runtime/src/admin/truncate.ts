import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  type ConnectionOptions,
  describeGroup,
  type GroupDescriptor,
  LogUnavailable,
  openConnection,
  openLogTail,
  readLogSize,
  truncateLog,
} from "@lockstep/nats"
import type { DurableCheckpointFinder, ReplicationMode } from "@lockstep/replication"
import { automaticTruncationPositionOf, needsTruncation } from "./truncation-policy.ts"

/** Options for {@link truncateLogs}. */
export interface TruncateOptions extends Omit<ConnectionOptions, "name"> {
  /** Name of the replica group. Default: `"main"`. */
  readonly group?: string
  /**
   * Replication mode of the group's classes, which determines how many replicas must hold a checkpoint. If
   * the classes have different modes, pass the one that tolerates the most faults.
   */
  readonly mode: ReplicationMode
  /**
   * Number of extra log entries to retain before the latest persisted checkpoint. With these entries, a
   * slightly lagging replica can catch up from the log instead of fetching the checkpoint.
   */
  readonly marginEntries: number
}

/** The range of entries that a partition's log holds after truncation. */
export interface TruncatedLog {
  /** The partition's index. */
  readonly partition: Partition
  /** Position of the first remaining entry. */
  readonly firstSeq: number
  /** Position of the last entry. */
  readonly lastSeq: number
}

/**
 * Removes the log entries that no replica needs. These are the entries before the latest checkpoint that
 * enough replicas have persisted. The function finds that checkpoint by reading the log, in which replicas
 * report their checkpoints. If there is no such checkpoint, nothing is removed.
 *
 * Run this function periodically with operator permissions: publish on `$JS.API.STREAM.PURGE.*`,
 * `$JS.API.STREAM.INFO.*`, `$JS.API.CONSUMER.CREATE.*.*` and `$JS.API.CONSUMER.DELETE.*.*` of the group's
 * streams, and on `$JS.FC.>`; subscribe to `_INBOX.>`. Replicas should not have the permission to purge,
 * because purging can destroy a log. If you do trust the replicas with it, set their `truncateMarginEntries`
 * option and they truncate the log automatically.
 *
 * Rejects with LogUnavailable (some logs may have been truncated), ServerTooOld, UnknownGroup or
 * UnsafeSetting.
 *
 * @example
 * ```ts
 * import { stateMachine, truncateLogs } from "lockstep"
 *
 * await truncateLogs({
 *   servers: "nats://127.0.0.1:4222",
 *   mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
 *   marginEntries: 10_000,
 * })
 * ```
 */
export async function truncateLogs(options: TruncateOptions): Promise<ReadonlyArray<TruncatedLog>> {
  const { marginEntries } = options
  checkTruncationMargin(marginEntries)
  return await truncatePartitions(options, {
    isDue: () => Promise.resolve(true),
    cutoffOf: (checkpointSeq) => checkpointSeq - marginEntries,
  })
}

/**
 * Truncates the logs that are at least half full, by the same policy that replicas apply automatically.
 * Unlike {@link truncateLogs}, it takes no fixed number of entries to retain. The result lists only the logs
 * that were at least half full.
 */
export function truncateLogsIfHalfFull(
  options: Omit<TruncateOptions, "marginEntries">,
): Promise<ReadonlyArray<TruncatedLog>> {
  return truncatePartitions(options, {
    isDue: async (connection, log) => needsTruncation(await readLogSize(connection, log)),
    cutoffOf: automaticTruncationPositionOf,
  })
}

/** Decides which logs to truncate, and how far. */
interface TruncationRule {
  isDue(
    connection: Connection,
    log: { readonly group: GroupName; readonly partition: Partition },
  ): Promise<boolean>
  /** Returns the position below which entries are removed. */
  cutoffOf(checkpointSeq: number, firstSeq: number): number
}

async function truncatePartitions(
  options: Omit<TruncateOptions, "marginEntries">,
  rule: TruncationRule,
): Promise<ReadonlyArray<TruncatedLog>> {
  const { mode } = options
  const connection = await openConnection({ ...options, name: "lockstep-truncate" })
  try {
    const group = await describeGroup(connection, GroupName(options.group ?? "main"))
    const logs: Array<TruncatedLog> = []
    for (let index = 0; index < group.partitions; index++) {
      const partition = Partition(index)
      const log = { group: group.group, partition }
      if (!(await rule.isDue(connection, log))) continue
      const { certificates, firstSeq, lastSeq } = await readCertificates(connection, group, partition, mode)
      const below = rule.cutoffOf(certificates.durable?.seq ?? 0, firstSeq)
      if (below > firstSeq) await truncateLog(connection, log, below)
      logs.push({ partition, firstSeq: Math.max(below, firstSeq), lastSeq })
    }
    return logs
  } finally {
    await connection.close()
  }
}

/**
 * Throws TypeError unless `entries` is a non-negative integer. `entries` is the truncation margin: the number
 * of extra log entries to keep before a checkpoint. A negative margin would remove entries that no checkpoint
 * covers.
 */
export function checkTruncationMargin(entries: number): void {
  if (!Number.isSafeInteger(entries) || entries < 0)
    throw new TypeError(
      `The truncation margin (the number of extra log entries to keep) must be a non-negative integer; got ${entries}.`,
    )
}

/** Reading the log fails after this long without progress. */
const READ_TIMEOUT_MS = 10_000

/**
 * Reads a partition's log up to its current end, and collects the attestations: the entries in which replicas
 * report their checkpoints.
 */
async function readCertificates(
  connection: Connection,
  group: GroupDescriptor,
  partition: Partition,
  mode: ReplicationMode,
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
    { group: group.group, partition, from: () => 1 },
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
