import { GroupName, Partition } from "@lockstep/core"
import { type Connection, parseLogIdentity, readStreamInfo, streamName } from "@lockstep/nats"
import { until } from "@lockstep/runtime"
import { findLogCopy, pollServers } from "./survey-servers.ts"

/** The state of a partition's log, as reported by its leader. */
export interface LogState {
  readonly partition: number
  readonly firstSeq: number
  readonly lastSeq: number
  readonly bytes: number
  /** The log's maximum size in bytes, or Infinity if it has no limit. */
  readonly bytesMax: number
  readonly copiesWanted: number
  readonly copies: ReadonlyArray<{
    readonly server: string
    readonly isLeader: boolean
    /** Whether this copy holds all entries up to `lastSeq`. */
    readonly isCurrent: boolean
    /** Number of operations by which this copy trails the leader. */
    readonly lag: number
  }>
}

/** One answer of a log's leader. */
export interface LogReading {
  readonly log: LogState
  readonly logId: string
  /** The servers whose copies are behind, unless they are offline or have fallen silent. */
  readonly trailing: ReadonlyArray<string>
}

/** A follower answers its leader's heartbeat every second. */
const CONTACT_NS_MAX = 3e9
const POLL_INTERVAL_MS = 50

/**
 * Reads the state of a group's logs. On a busy log, some copy is usually a few entries behind the leader. A
 * copy therefore counts as current if, within `patienceMs`, it stores what the leader had at first.
 */
export async function readLogs(
  connection: Connection,
  { group, partitions }: { readonly group: string; readonly partitions: number },
  patienceMs: number,
): Promise<ReadonlyArray<LogState>> {
  const readings = await Promise.all(
    Array.from({ length: partitions }, (_, partition) => readLog(connection, group, partition)),
  )
  if (readings.every(({ trailing }) => trailing.length === 0)) return readings.map(({ log }) => log)
  const watched = readings.map(({ log, logId, trailing }) => ({
    log,
    logId,
    trailing,
    behind: new Set(trailing),
  }))
  using _ = pollServers(connection, "streams", (reply) => {
    for (const { log, logId, behind } of watched)
      if ((findLogCopy(reply, logId)?.state.last_seq ?? -1) >= log.lastSeq) behind.delete(reply.server.name)
  })
  const follow = async ({ log, trailing, behind }: (typeof watched)[number]): Promise<LogState> => {
    // not every cluster offers the servers' reports, so also ask the leader again
    const hasArrived = async (): Promise<boolean> => {
      const { copies } = (await readLog(connection, group, log.partition)).log
      for (const { server, isCurrent } of copies) if (isCurrent) behind.delete(server)
      return behind.size === 0
    }
    if (behind.size > 0 && patienceMs > 0)
      await until(hasArrived, { timeoutMs: patienceMs, intervalMs: POLL_INTERVAL_MS })
    const arrived = new Set(trailing.filter((server) => !behind.has(server)))
    const copies = log.copies.map(({ server, isLeader, isCurrent, lag }) => ({
      server,
      isLeader,
      isCurrent: isCurrent || arrived.has(server),
      lag,
    }))
    return { ...log, copies }
  }
  return await Promise.all(watched.map(follow))
}

/** Asks a log's leader once. */
export async function readLog(connection: Connection, group: string, partition: number): Promise<LogReading> {
  const info = await readStreamInfo(connection, streamName(GroupName(group), Partition(partition)))
  if (info === undefined)
    throw new Error(`the log of partition ${partition} of group ${group} does not exist`)
  const { state, config, cluster } = info
  const leader = cluster?.name === undefined ? connection.nats.info?.server_name : cluster.leader
  const peers = cluster?.replicas ?? []
  const followers = peers.map(({ name, current, offline, lag }) => ({
    server: name,
    isLeader: false,
    isCurrent: current && !offline,
    lag: lag ?? 0,
  }))
  const log = {
    partition,
    firstSeq: state.first_seq,
    lastSeq: state.last_seq,
    bytes: state.bytes,
    bytesMax: config.max_bytes > 0 ? config.max_bytes : Number.POSITIVE_INFINITY,
    copiesWanted: config.num_replicas,
    copies: [...(leader ? [{ server: leader, isLeader: true, isCurrent: true, lag: 0 }] : []), ...followers],
  }
  // An `active` of 0 does not prove silence: the follower may have answered while the leader was reporting.
  const trailing = peers.filter(
    ({ current, offline, active }) => !current && !offline && active < CONTACT_NS_MAX,
  )
  return { log, logId: parseLogIdentity(config.metadata).logId, trailing: trailing.map(({ name }) => name) }
}
