import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  type ConnectionOptions,
  describeGroup,
  type GroupDescriptor,
  openConnection,
  readLogSize,
} from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"
import { automaticTruncationPositionOf, checkTruncationMargin, needsTruncation } from "@lockstep/runtime"
import { truncateUnlessNeeded } from "../earlier/guarded-truncation.ts"
import { requestReplicaReports } from "../readers/status/survey.ts"
import { readCertificates } from "./log-certificates.ts"
import { recordRunningClasses } from "./running-classes.ts"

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
  /** The reason that nothing was removed, if the log may be needed to rescue an erased actor. */
  readonly obstacle?: string
}

/**
 * Removes the log entries that no replica needs. These are the entries before the latest checkpoint that
 * enough replicas have persisted. The function finds that checkpoint at the end of the log, in which replicas
 * report their checkpoints. If there is no such checkpoint, nothing is removed.
 *
 * Run this function periodically with operator permissions: publish on `$JS.API.STREAM.PURGE.*`,
 * `$JS.API.STREAM.INFO.*`, `$JS.API.CONSUMER.CREATE.*.*` and `$JS.API.CONSUMER.DELETE.*.*` of the group's
 * streams, and on `$JS.FC.>`; subscribe to `_INBOX.>`. Replicas should not have the permission to purge,
 * because purging can destroy a log. If you do trust the replicas with it, set their `truncateMarginEntries`
 * option and they truncate the log automatically.
 *
 * If a state machine may have erased actors that its replicas have yet to save, the function also searches it for
 * erased actors, on the subjects `status.>` and `transfer.>`. If it finds one or cannot search, it reports an `obstacle`.
 *
 * If it may use `status.>` and update the streams, it also records which classes the replicas host. No replica then
 * starts one of them in another group.
 *
 * Rejects with LogUnavailable (some logs may have been truncated), ServerTooOld, UnknownGroup or
 * UnsafeSetting.
 *
 * @example
 * ```ts
 * import { stateMachine } from "lockstep"
 * import { truncateLogs } from "lockstep/admin"
 *
 * await truncateLogs({
 *   servers: "nats://127.0.0.1:4222",
 *   mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
 *   marginEntries: 10_000,
 * })
 * ```
 */
export async function truncateLogs(options: TruncateOptions): Promise<ReadonlyArray<TruncatedLog>> {
  const { marginEntries, mode } = options
  checkTruncationMargin(marginEntries)
  return await truncatePartitions(options, {
    isDue: () => Promise.resolve(true),
    cutoffOf: (checkpointSeq) => checkpointSeq - marginEntries,
    async finish(connection, { group, rosters }) {
      const voters = rosters.flatMap((roster) => roster.voters)
      const { replicas } = await requestReplicaReports(connection, group, voters, REPORTS_TIMEOUT_MS)
      await recordRunningClasses(connection, { group, quorum: mode.quorum }, replicas)
    },
  })
}

const REPORTS_TIMEOUT_MS = 500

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
  finish?(connection: Connection, group: GroupDescriptor): Promise<void>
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
      const { certificates, firstSeq, lastSeq } = await readCertificates(connection, log, mode)
      const below = rule.cutoffOf(certificates.durable?.seq ?? 0, firstSeq)
      const obstacle =
        below > firstSeq ? await truncateUnlessNeeded({ connection, log, mode }, below) : undefined
      if (obstacle !== undefined) logs.push({ partition, firstSeq, lastSeq, obstacle })
      else logs.push({ partition, firstSeq: Math.max(below, firstSeq), lastSeq })
    }
    await rule.finish?.(connection, group)
    return logs
  } finally {
    await connection.close()
  }
}
