import { GroupName, type Roster } from "@lockstep/core"
import { type Connection, type ConnectionOptions, describeGroup, openConnection } from "@lockstep/nats"
import { ask, isClassShapeArray, type ReplicaReport, SURVEY, TOO_OLD } from "@lockstep/runtime"
import * as z from "zod"
import { type PoolMember } from "@lockstep/replication"
import { MessagingReportSchema } from "../outbox/answers.ts"
import { type LogState, readLogs } from "./survey-logs.ts"
import { sortOutTooOld } from "../../too-old.ts"
import { compareNames } from "../../text/figures.ts"

export type { LogState }

export interface GroupStatusQueryOptions extends Omit<ConnectionOptions, "name"> {
  readonly group: string
  /** Replicas to wait for, in addition to those in the rosters. */
  readonly expected?: ReadonlyArray<string>
  /** The hosts and zones of the replicas that should host partitions. */
  readonly pool?: ReadonlyArray<PoolMember>
  /** How long to wait for the replicas' replies, and for a trailing copy of a log. Default: 2000 ms. */
  readonly patienceMs?: number
}

/** A snapshot of a group's rosters, replicas and logs. */
export interface GroupStatusSnapshot {
  readonly group: string
  /** Whether the group's commands are signed. Undefined if unknown. */
  readonly signed?: boolean
  /** Present if the group places actors by the tags of their keys. */
  readonly tags?: boolean
  /** Present if each replica hosts only the partitions whose rosters list it. `pool` is that of the query. */
  readonly placement?: { readonly voters: number; readonly pool: ReadonlyArray<PoolMember> }
  /** The membership (voters and standbys) of each partition, indexed by partition number. */
  readonly rosters: ReadonlyArray<Roster>
  /** Reports of the replicas that replied, sorted by name. */
  readonly replicas: ReadonlyArray<ReplicaReportWithClockSkew>
  /** Names of the expected replicas that did not reply. */
  readonly silent: ReadonlyArray<string>
  /** Names of the replicas that run Lockstep 0.2.0 or earlier. They count as silent. Absent if there are none. */
  readonly tooOld?: ReadonlyArray<string>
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
    pool = [],
    patienceMs = PATIENCE_MS,
  }: Pick<GroupStatusQueryOptions, "group" | "expected" | "pool" | "patienceMs">,
): Promise<GroupStatusSnapshot> {
  const { rosters, tags, placement, authority } = await describeGroup(connection, GroupName(group))
  // read the logs before the replicas, so that entries appended in between do not count as lag
  const logs = await readLogs(connection, { group, partitions: rosters.length }, patienceMs)
  const names = [...expected, ...rosters.flatMap(({ voters, standbys }) => [...voters, ...standbys])]
  const signed = authority !== undefined
  return {
    group,
    signed,
    ...(tags && { tags }),
    ...(placement && { placement: { voters: placement.voters, pool } }),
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
): Promise<Pick<GroupStatusSnapshot, "replicas" | "silent" | "tooOld">> {
  const requestedAtMs = Date.now()
  const answers = await ask(SURVEY, { connection, group }, undefined, {
    timeoutMs: patienceMs,
    validate(report, replica): ReplicaReportWithClockSkew | typeof TOO_OLD | undefined {
      if (report === TOO_OLD) return report
      const parsed = ReplicaReportSchema.parse(report) as unknown as ReplicaReport // the fields in use are validated
      const clockAheadMs =
        Math.max(0, parsed.clockMs - Date.now()) + Math.min(0, parsed.clockMs - requestedAtMs)
      return parsed.replica === replica ? { ...parsed, clockAheadMs } : undefined
    },
    isEnough: (found) => names.length > 0 && names.every((name) => found.has(name)),
    graceMs: UNLISTED_GRACE_MS,
  })
  const { replicas, ...old } = sortOutTooOld(answers)
  const isSilent = (name: string): boolean => !replicas.some(({ replica }) => replica === name)
  return {
    replicas: replicas.toSorted((a, b) => compareNames(a.replica, b.replica)),
    silent: [...new Set(names)].filter(isSilent).toSorted(compareNames),
    ...old,
  }
}

const PATIENCE_MS = 2000
/**
 * How long to keep listening after all expected replicas have replied, so that running replicas that were not
 * expected are reported too.
 */
const UNLISTED_GRACE_MS = 50

const CALL_FIELDS = { type: z.string(), key: z.string(), member: z.string() }

export const SlowPartsSchema = z
  .array(
    z.object({
      server: z.string().optional(),
      part: z.enum(["disk", "process"]).optional(),
      latencyMs: z.int(),
    }),
  )
  .max(64)

/** Validates the report fields that the CLI relies on, because a faulty replica can send anything. */
const ReplicaReportSchema = z.looseObject({
  replica: z.string(),
  build: z.string(),
  release: z.string().optional(),
  mode: z.looseObject({ kind: z.string(), quorum: z.int().positive(), holders: z.int() }),
  clockMs: z.number(),
  drainMs: z.number(),
  usage: z.object({ cpuMs: z.number(), memoryBytes: z.number(), heapBytesMax: z.number().optional() }),
  shapes: z.custom(isClassShapeArray),
  workflows: z.record(z.string(), z.number()),
  disk: z.object({ freeBytes: z.number(), totalBytes: z.number() }).optional(),
  salvages: z
    .array(z.object({ type: z.string(), key: z.string(), path: z.string(), reason: z.string() }))
    .catch([]),
  slow: SlowPartsSchema.catch([]),
  erasedFiles: z.array(z.object({ name: z.string(), bytes: z.int() })).optional(),
  forbiddenChannels: z.array(z.string()).optional(),
  partitions: z.array(
    z.looseObject({
      partition: z.int(),
      applied: z.number(),
      executed: z.number(),
      actors: z.number(),
      chain: z.string(),
      role: z.string(),
      semantics: z.int().optional(),
      waits: z.string().optional(),
      disputed: z.int().optional(),
      halted: z.looseObject({ reason: z.string(), detail: z.string() }).optional(),
      rateLimits: z
        .array(z.object({ caller: z.string(), perSecond: z.int(), burst: z.int(), throttled: z.int() }))
        .optional(),
      stuck: z
        .object({
          ...CALL_FIELDS,
          seq: z.int().positive(),
          index: z.int().nonnegative(),
          cause: z.string(),
          stack: z.string(),
          missing: z.array(z.string()),
          unproven: z.array(z.string()),
          finished: z.array(z.string()),
        })
        .optional(),
      quarantine: z
        .array(
          z.object({
            ...CALL_FIELDS,
            strikes: z.int(),
            untilMs: z.number().optional(),
            stack: z.string().optional(),
          }),
        )
        .optional(),
      messaging: MessagingReportSchema.optional(),
      split: z
        .looseObject({
          partitions: z.int(),
          unsettled: z.looseObject({ group: z.string(), to: z.int() }).optional(),
        })
        .optional(),
      term: z
        .looseObject({ position: z.number(), committed: z.number(), inSync: z.array(z.string()) })
        .optional(),
    }),
  ),
})
