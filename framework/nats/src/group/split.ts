import { randomUUID } from "node:crypto"
import { type GroupName, Partition, PARTITIONS_MAX, type Roster, SEMANTICS_VERSION } from "@lockstep/core"
import type { StreamInfo } from "@nats-io/jetstream"
import { logIdentityMetadata, parseLogIdentity } from "../auth/signed-log.ts"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { INITIAL_REPLICAS_METADATA_KEY, rosterFromMetadata } from "../log/roster-metadata.ts"
import { isPermitted } from "../log/account.ts"
import { addStream, readStreamInfo, readStreams } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"
import { streamName } from "../log/subjects.ts"
import { type GroupDescriptor, GroupMismatch, META, isChildLogOf } from "./group.ts"
import { writeRosterToStreamMetadata } from "./membership.ts"
import { RATE_LIMITS_KEY } from "./rate-limits.ts"
import { originMetadataOf, REPLACING_LOG_PREFIX } from "./seed.ts"
import { type LogSettings, logStreamConfig } from "./settings.ts"

/** The log of a partition that a split adds. */
interface ChildLog {
  readonly parent: Partition
  readonly child: Partition
  /** The position of its first entry. */
  readonly firstSeq: number
  /** A roster that the parent has had before the split. */
  readonly roster: Roster
}

const INHERITED_KEYS: ReadonlySet<string> = new Set([
  INITIAL_REPLICAS_METADATA_KEY,
  RATE_LIMITS_KEY,
  META.tags,
  META.checkpoints,
  META.checkpointBytes,
])

/**
 * Creates a child's log like its parent's, unless it exists, and raises the roster in its metadata. Returns whether the
 * log has had an entry. Rejects with LogUnavailable or GroupMismatch.
 */
export async function createChildLog(
  connection: Connection,
  descriptor: GroupDescriptor,
  { parent, child, firstSeq, roster }: ChildLog,
): Promise<boolean> {
  const {
    group,
    logIds: [firstLogId = ""],
    authority,
  } = descriptor
  const { config } = await readExisting(connection, group, parent)
  // Replicas may have files of such a partition from before the restore.
  const isRestored = firstLogId.startsWith(REPLACING_LOG_PREFIX)
  const logId = (isRestored ? REPLACING_LOG_PREFIX : "") + randomUUID()
  const copies = config.num_replicas as LogSettings["copies"] // the parent's log was checked at its creation
  const settings = { copies, maxBytes: config.max_bytes, maxEntryBytes: config.max_msg_size }
  const metadata = {
    ...Object.fromEntries(Object.entries(config.metadata ?? {}).filter(([key]) => INHERITED_KEYS.has(key))),
    ...logIdentityMetadata({ logId, ...(authority !== undefined && { authority }) }),
    ...originMetadataOf(isRestored ? { source: "split" } : undefined),
    [META.semantics]: String(SEMANTICS_VERSION),
    [META.splitOf]: firstLogId,
  }
  if ((await readStreamInfo(connection, streamName(group, child))) === undefined)
    await addStream(connection, { ...logStreamConfig(group, child, settings, metadata), first_seq: firstSeq })
  const found = await readExisting(connection, group, child)
  if (!isChildLogOf(descriptor, found))
    throw new GroupMismatch(
      group,
      `a stream ${found.config.name} that has the log id`,
      parseLogIdentity(found.config.metadata).logId,
      "a new one",
      "that stream is left from before the group was restored or created again. Delete it, and repeat the split",
    )
  if (rosterFromMetadata(found.config.metadata).epoch < roster.epoch)
    await writeRosterToStreamMetadata(connection, { group, partition: child }, { roster, since: undefined })
  return found.state.last_seq >= firstSeq
}

/** New settings for a log that a split has created. */
interface SplitLogChange {
  readonly stream: string
  readonly copies: number
  readonly maxBytes: number
  /** Whether the log gives its reservation back. */
  readonly isUnused: boolean
}

/** The limits of an unused log: none, which reserves nothing, or a small one where the account requires that. */
const UNUSED_BYTES = { unlimited: -1, limited: 1024 * 1024 }

/**
 * Makes the logs of the group's partitions reserve storage, and those of a split into `partitions`, but no others.
 * Rejects with LogUnavailable.
 *
 * The logs of a cancelled split are not deleted. Replicas remember their first entries, and another operator may be
 * about to use them. The later of the two operators then restores their limits.
 */
export async function fitSplitLogs(connection: Connection, group: GroupName, partitions = 0): Promise<void> {
  const published = await readPartitionCount(connection, group)
  for (const { stream, copies, maxBytes, isUnused } of await planSplitLogs(connection, group, partitions)) {
    if (isUnused && !(await isPermitted(connection, "UPDATE", stream))) continue
    await updateStream(connection, stream, () => ({ max_bytes: maxBytes })).catch((cause: unknown) => {
      if (!(isUnused && cause instanceof LogUnavailable && cause.isRefused)) throw cause
      return updateStream(connection, stream, () => ({ max_bytes: UNUSED_BYTES.limited }))
    })
    if (!isUnused) await updateStream(connection, stream, () => ({ num_replicas: copies }))
  }
  if ((await readPartitionCount(connection, group)) !== published)
    await fitSplitLogs(connection, group, partitions)
}

/** Returns the changes that {@link fitSplitLogs} would make, those that free storage first. */
export async function planSplitLogs(
  connection: Connection,
  group: GroupName,
  partitions: number,
): Promise<ReadonlyArray<SplitLogChange>> {
  const logs = await readGroupLogs(connection, group)
  const first = logs.get(0)?.config
  if (first === undefined) return []
  const published = Number(first.metadata?.[META.partitions])
  return [...logs].toReversed().flatMap(([index, { config, state }]): ReadonlyArray<SplitLogChange> => {
    const { name: stream, num_replicas: copies, max_bytes: limit, metadata = {} } = config
    const isReserving = limit > UNUSED_BYTES.limited
    if (!(META.splitOf in metadata)) return []
    if (index >= Math.max(published, partitions))
      return isReserving && state.bytes < UNUSED_BYTES.limited / 2
        ? [{ stream, copies, maxBytes: UNUSED_BYTES.unlimited, isUnused: true }]
        : []
    const wanted = {
      copies: Math.max(copies, first.num_replicas),
      maxBytes: Math.max(limit, first.max_bytes),
    }
    const isSmaller = limit < wanted.maxBytes || copies < wanted.copies
    return isSmaller && (index >= published || !isReserving) ? [{ stream, ...wanted, isUnused: false }] : []
  })
}

/** Returns a group's logs in the order of their partitions, including those of unfinished and cancelled splits. */
export async function readGroupLogs(
  connection: Connection,
  group: GroupName,
): Promise<ReadonlyMap<number, StreamInfo>> {
  const names = Array.from({ length: PARTITIONS_MAX }, (_, index) => streamName(group, Partition(index)))
  const logs = await readStreams(connection, (name) => names.includes(name))
  return new Map(
    logs.map((log) => [names.indexOf(log.config.name), log] as const).toSorted(([a], [b]) => a - b),
  )
}

/** Returns the number of partitions in a group's first log, or undefined without that log. Rejects with LogUnavailable. */
export async function readPartitionCount(
  connection: Connection,
  group: GroupName,
): Promise<number | undefined> {
  const info = await readStreamInfo(connection, streamName(group, Partition(0)))
  return info && Number(info.config.metadata?.[META.partitions] ?? 1)
}

/** Raises the number of partitions that callers and replicas read. Rejects with LogUnavailable. */
export function recordPartitions(
  connection: Connection,
  group: GroupName,
  partitions: number,
): Promise<void> {
  return updateStream(connection, streamName(group, Partition(0)), ({ metadata = {} }) => {
    const before = metadata[META.partitions] ?? ""
    if (Number(before) >= partitions) return {}
    return {
      metadata: { [META.firstPartitions]: before, ...metadata, [META.partitions]: String(partitions) },
    }
  })
}

async function readExisting(
  connection: Connection,
  group: GroupName,
  partition: Partition,
): Promise<StreamInfo> {
  const info = await readStreamInfo(connection, streamName(group, partition))
  if (info !== undefined) return info
  throw new LogUnavailable(connection.nats.getServer(), `the log of ${group}/${partition} is missing`)
}
