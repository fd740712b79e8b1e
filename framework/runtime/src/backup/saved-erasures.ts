import { Partition, type ReplicaId, SURGE_REPLICA } from "@lockstep/core"
import {
  ancestryOf,
  type Connection,
  describeGroup,
  type LogRef,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import { type ReplicationMode, STATE_MACHINE_ENTRIES } from "@lockstep/replication"
import { readLogRange } from "./log-range.ts"

/**
 * Returns the partitions whose erased actors may have their only copy in this log, because too few of their voters have
 * said `ErasuresSaved`. Needs only the permission to read logs. Rejects with LogUnavailable or SnapshotFailed.
 */
export async function findUnsavedPartitions(
  connection: Connection,
  log: LogRef,
  mode: ReplicationMode,
): Promise<ReadonlyArray<Partition>> {
  if (mode.traits.decides !== "votes") return []
  const group = await describeGroup(connection, log.group)
  if ((group.semantics ?? 0) >= 5) return []
  if (log.partition >= group.logIds.length) return [log.partition] // its split is not yet published
  const unsaved: Array<Partition> = []
  for (const partition of group.logIds.map((_, index) => Partition(index)))
    if (
      ancestryOf(group, partition).includes(log.partition) &&
      !(await hasSavers(connection, { group: log.group, partition }, mode.holders))
    )
      unsaved.push(partition)
  return unsaved
}

async function hasSavers(connection: Connection, log: LogRef, count: number): Promise<boolean> {
  const { firstSeq, lastSeq, roster } = await readStreamState(
    connection,
    streamName(log.group, log.partition),
  )
  if (lastSeq < Math.max(1, firstSeq)) return false
  const savers = new Set<ReplicaId>()
  const voters = roster.voters.filter((one) => one !== SURGE_REPLICA || roster.voters.length < 2 * count)
  const isDone = (): boolean => voters.filter((one) => savers.has(one)).length >= count
  await readLogRange(connection, { ...log, after: firstSeq - 1, end: lastSeq, isDone }, (entries) => {
    for (const entry of entries) {
      const envelope = entry.source.startsWith("client.") ? undefined : STATE_MACHINE_ENTRIES.read(entry)
      if (envelope?._tag === "ErasuresSaved") savers.add(envelope.replica)
    }
  })
  return isDone()
}
