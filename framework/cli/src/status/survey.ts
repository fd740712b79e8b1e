import { randomUUID } from "node:crypto"
import { GroupName, Partition, type Roster } from "@lockstep/core"
import {
  type Connection,
  type ConnectionOptions,
  describeGroup,
  openConnection,
  readStreamInfo,
  streamName,
} from "@lockstep/nats"
import {
  type ReplicaReport,
  statusReportSubject,
  subscribeToStatusReports,
  statusRequestSubject,
} from "@lockstep/runtime"
import * as z from "zod"

export interface GroupStatusQueryOptions extends Omit<ConnectionOptions, "name"> {
  readonly group: string
  /** Replicas to wait for, in addition to those in the rosters. */
  readonly expected?: ReadonlyArray<string>
  /** How long to wait for the replicas' replies, in milliseconds. Default: 2000. */
  readonly patienceMs?: number
}

/** A snapshot of a group's rosters, replicas and logs. */
export interface GroupStatusSnapshot {
  readonly group: string
  /** Whether the group's commands are signed. Undefined if unknown. */
  readonly signed?: boolean
  /** The membership (voters and standbys) of each partition, indexed by partition number. */
  readonly rosters: ReadonlyArray<Roster>
  /** Reports of the replicas that replied, sorted by name. */
  readonly replicas: ReadonlyArray<ReplicaReportWithClockSkew>
  /** Names of the expected replicas that did not reply. */
  readonly silent: ReadonlyArray<string>
  readonly logs: ReadonlyArray<LogState>
}

export interface ReplicaReportWithClockSkew extends ReplicaReport {
  /**
   * How far the replica's clock is ahead of this machine's clock, in milliseconds; negative if it is behind.
   * Any difference that network delay could explain is left out, so the real skew may be larger.
   */
  readonly clockAheadMs: number
}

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
    readonly isCurrent: boolean
    /** Number of operations by which this copy trails the leader. */
    readonly lag: number
  }>
}

/**
 * Connects, and collects the status of a group's logs and replicas. Rejects with `LogUnavailable`,
 * `ServerTooOld` or `UnknownGroup`.
 */
export async function survey(options: GroupStatusQueryOptions): Promise<GroupStatusSnapshot> {
  await using connection = await openConnection({ ...options, name: "lockstep-status" })
  return await collectGroupStatus(connection, options)
}

/** Like {@link survey}, but over an existing connection, for repeated polling. */
export async function collectGroupStatus(
  connection: Connection,
  { group, expected = [], patienceMs }: Pick<GroupStatusQueryOptions, "group" | "expected" | "patienceMs">,
): Promise<GroupStatusSnapshot> {
  const { rosters, authority } = await describeGroup(connection, GroupName(group))
  // read the logs before the replicas, so that entries appended in between do not count as lag
  const logs = await Promise.all(rosters.map((_, partition) => readLog(connection, group, partition)))
  const names = [...expected, ...rosters.flatMap(({ voters, standbys }) => [...voters, ...standbys])]
  const signed = authority !== undefined
  return {
    group,
    signed,
    rosters,
    logs,
    ...(await requestReplicaReports(connection, group, names, patienceMs)),
  }
}

/** Requests a status report from every replica. Works while the log is unavailable. */
export async function requestReplicaReports(
  connection: Connection,
  group: string,
  names: ReadonlyArray<string>,
  patienceMs = 2000,
): Promise<Pick<GroupStatusSnapshot, "replicas" | "silent">> {
  const [requestId, requestedAtMs, silent] = [randomUUID(), Date.now(), new Set(names)]
  const reports = new Map<string, ReplicaReportWithClockSkew>()
  const { promise, resolve } = Promise.withResolvers<void>()
  const unsubscribe = subscribeToStatusReports(connection, group, (subject, bytes) => {
    const report = parseReport(bytes, requestId)
    if (report === undefined || subject !== statusReportSubject(group, report.replica)) return
    const clockAheadMs =
      Math.max(0, report.clockMs - Date.now()) + Math.min(0, report.clockMs - requestedAtMs)
    reports.set(report.replica, { ...report, clockAheadMs })
    if (silent.delete(report.replica) && silent.size === 0) setTimeout(resolve, UNLISTED_GRACE_MS)
  })
  const sendRequest = (): void => connection.publish(statusRequestSubject(group), Buffer.from(requestId))
  const timers = [setTimeout(resolve, patienceMs), setInterval(sendRequest, RESEND_INTERVAL_MS)]
  sendRequest()
  await promise
  for (const timer of timers) clearTimeout(timer)
  unsubscribe()
  const replicas = [...reports.values()].toSorted((a, b) => compareNames(a.replica, b.replica))
  return { replicas, silent: [...silent].toSorted(compareNames) }
}

/** Compares names in natural order: r2 sorts before r10. */
export function compareNames(a: string, b: string): number {
  return a.localeCompare(b, "en", { numeric: true })
}

/**
 * How long to keep listening after all expected replicas have replied, so that running replicas that were not
 * expected are reported too.
 */
const UNLISTED_GRACE_MS = 50
/**
 * Interval at which the status request is resent. An early reply can be lost, because the other NATS servers
 * may not yet know about this client's new subscription.
 */
const RESEND_INTERVAL_MS = 400

/** Validates the report fields that the CLI relies on, because a faulty replica can send anything. */
const ReplicaReportSchema = z.looseObject({
  survey: z.string(),
  replica: z.string(),
  build: z.string(),
  mode: z.looseObject({ kind: z.string(), quorum: z.int().positive() }),
  clockMs: z.number(),
  drainMs: z.number(),
  disk: z.object({ freeBytes: z.number(), totalBytes: z.number() }).optional(),
  partitions: z.array(
    z.looseObject({
      partition: z.int(),
      applied: z.number(),
      executed: z.number(),
      actors: z.number(),
      chain: z.string(),
      role: z.string(),
      waits: z.string().optional(),
      halted: z.looseObject({ reason: z.string(), detail: z.string() }).optional(),
      term: z.looseObject({ position: z.number(), inSync: z.array(z.string()) }).optional(),
    }),
  ),
})

function parseReport(bytes: Uint8Array, requestId: string): ReplicaReport | undefined {
  try {
    const { survey: answered, ...report } = ReplicaReportSchema.parse(
      JSON.parse(Buffer.from(bytes).toString()),
    )
    return answered === requestId ? (report as unknown as ReplicaReport) : undefined // the fields in use are validated
  } catch {
    return undefined
  }
}

async function readLog(connection: Connection, group: string, partition: number): Promise<LogState> {
  const info = await readStreamInfo(connection, streamName(GroupName(group), Partition(partition)))
  if (info === undefined)
    throw new Error(`the log of partition ${partition} of group ${group} does not exist`)
  const { state, config, cluster } = info
  const leader = cluster?.name === undefined ? connection.nats.info?.server_name : cluster.leader
  const followers = (cluster?.replicas ?? []).map(({ name, current, offline, lag }) => ({
    server: name,
    isLeader: false,
    isCurrent: current && !offline,
    lag: lag ?? 0,
  }))
  return {
    partition,
    firstSeq: state.first_seq,
    lastSeq: state.last_seq,
    bytes: state.bytes,
    bytesMax: config.max_bytes > 0 ? config.max_bytes : Number.POSITIVE_INFINITY,
    copiesWanted: config.num_replicas,
    copies: [...(leader ? [{ server: leader, isLeader: true, isCurrent: true, lag: 0 }] : []), ...followers],
  }
}
