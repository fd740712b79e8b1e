import { randomBytes } from "node:crypto"
import { type GroupName, OPERATOR_SOURCE } from "@lockstep/core"
import {
  append,
  appendToSeed,
  purgeSeeds,
  type Connection,
  type LogRef,
  LogUnavailable,
  readLogSize,
  readStreamInfo,
  streamName,
} from "@lockstep/nats"
import { encodeLogPadding } from "@lockstep/replication"
import { until } from "@lockstep/runtime"

/**
 * A NATS server deletes purged entries from its disk only with their whole block, of up to 8 MiB. In a cluster,
 * its Raft log holds another copy, in blocks of 4 MiB, and is compacted after every 8 MiB. This much padding
 * pushes all earlier entries out of both.
 */
export const PADDING_BYTES = 14 * 1024 * 1024

const ENTRY_BYTES_MAX = 256 * 1024
/** Upper bound on the bytes of an entry's subject, envelope and signature. */
const ENTRY_OVERHEAD_BYTES = 512
const SEED_PADDING_BYTES = 1024 * 1024
const CATCH_UP_TIMEOUT_MS = 5000

/**
 * Appends up to `bytesMax` bytes of padding, and returns their number. Leaves half of the log's free space to
 * callers. Rejects with LogUnavailable.
 */
export async function padLog(
  connection: Connection,
  log: LogRef,
  { bytesMax, entryBytesMax }: { readonly bytesMax: number; readonly entryBytesMax: number },
): Promise<number> {
  const size = await readLogSize(connection, log)
  const total = Math.min(bytesMax, Math.floor(Math.max(0, size.bytesMax - size.bytes) / 2))
  const step = Math.min(ENTRY_BYTES_MAX, entryBytesMax - ENTRY_OVERHEAD_BYTES)
  // The bytes are random, because servers compress large entries in their Raft log.
  for (let left = total; left > 0; left -= step)
    await appendAsOperator(connection, log, encodeLogPadding(randomBytes(Math.min(step, left))))
  return total
}

/** Pushes a group's purged seeds out of the servers' Raft logs. Needs little storage. Rejects with LogUnavailable. */
export async function padSeeds(connection: Connection, group: GroupName): Promise<void> {
  for (let left = PADDING_BYTES; left > 0; left -= SEED_PADDING_BYTES) {
    await appendToSeed(connection, group, randomBytes(SEED_PADDING_BYTES))
    await purgeSeeds(connection, group)
  }
}

/** Appends an entry, and returns its position. Rejects with LogUnavailable. */
export async function appendAsOperator(
  connection: Connection,
  log: LogRef,
  entry: Uint8Array,
): Promise<number> {
  const result = await append(connection, { ...log, writer: OPERATOR_SOURCE }, entry)
  if (result._tag === "Appended") return result.seq
  throw new LogUnavailable(
    connection.nats.getServer(),
    `could not append to stream ${streamName(log.group, log.partition)}: ${result.detail}`,
    "Check that the log has room, and that this NATS user is the operator.",
  )
}

/** Waits until every server has caught up with the stream's leader. Returns the names of those that have not. */
export async function findLaggingServers(
  connection: Connection,
  stream: string,
): Promise<ReadonlyArray<string>> {
  const findLagging = async (): Promise<ReadonlyArray<string>> => {
    const info = await readStreamInfo(connection, stream)
    const copies = info?.cluster?.replicas ?? []
    return copies.filter(({ current, offline, lag }) => !current || offline || lag).map(({ name }) => name)
  }
  return await until(findLagging, {
    timeoutMs: CATCH_UP_TIMEOUT_MS,
    intervalMs: 100,
    isDone: ({ length }) => length === 0,
  })
}
