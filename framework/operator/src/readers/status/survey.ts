import { randomUUID } from "node:crypto"
import { GroupName, type Roster } from "@lockstep/core"
import { type Connection, type ConnectionOptions, describeGroup, openConnection } from "@lockstep/nats"
import {
  type ReplicaReport,
  statusReportSubject,
  subscribeToStatusReports,
  statusRequestSubject,
} from "@lockstep/runtime"
import * as z from "zod"
import { MessagingReportSchema } from "../outbox/answers.ts"
import { type LogState, readLogs } from "./survey-logs.ts"
import { compareNames } from "../../text/figures.ts"

export type { LogState }

export interface GroupStatusQueryOptions extends Omit<ConnectionOptions, "name"> {
  readonly group: string
  /** Replicas to wait for, in addition to those in the rosters. */
  readonly expected?: ReadonlyArray<string>
  /** How long to wait for the replicas' replies, and for a trailing copy of a log. Default: 2000 ms. */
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
  {
    group,
    expected = [],
    patienceMs = PATIENCE_MS,
  }: Pick<GroupStatusQueryOptions, "group" | "expected" | "patienceMs">,
): Promise<GroupStatusSnapshot> {
  const { rosters, authority } = await describeGroup(connection, GroupName(group))
  // read the logs before the replicas, so that entries appended in between do not count as lag
  const logs = await readLogs(connection, { group, partitions: rosters.length }, patienceMs)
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
  patienceMs = PATIENCE_MS,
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

const PATIENCE_MS = 2000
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
  release: z.string().optional(),
  mode: z.looseObject({ kind: z.string(), quorum: z.int().positive() }),
  clockMs: z.number(),
  drainMs: z.number(),
  disk: z.object({ freeBytes: z.number(), totalBytes: z.number() }).optional(),
  forbiddenChannels: z.array(z.string()).optional(),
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
      rateLimits: z
        .array(z.object({ caller: z.string(), perSecond: z.int(), burst: z.int(), throttled: z.int() }))
        .optional(),
      messaging: MessagingReportSchema.optional(),
      term: z
        .looseObject({ position: z.number(), committed: z.number(), inSync: z.array(z.string()) })
        .optional(),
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
