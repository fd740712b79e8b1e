import { randomUUID } from "node:crypto"
import { GroupName, Partition, type Roster } from "@lockstep/core"
import {
  type Connection,
  type ConnectionOptions,
  describeGroup,
  openConnection,
  streamInfo,
  streamName,
} from "@lockstep/nats"
import { type ReplicaReport, reportSubject, subscribeToReports, surveySubject } from "@lockstep/runtime"
import * as z from "zod"

export interface SurveyOptions extends Omit<ConnectionOptions, "name"> {
  readonly group: string
  /** Replicas to wait for, besides those of the rosters. */
  readonly expected?: ReadonlyArray<string>
  /** How long one may be silent. Default: 2000. */
  readonly patienceMs?: number
}

/** A group at one moment. */
export interface Survey {
  readonly group: string
  /** Whether its commands are signed, where that is known. */
  readonly signed?: boolean
  /** By partition. */
  readonly rosters: ReadonlyArray<Roster>
  /** Who has answered, in the order of their names. */
  readonly replicas: ReadonlyArray<Surveyed>
  /** Who should have, and has not. */
  readonly silent: ReadonlyArray<string>
  readonly logs: ReadonlyArray<LogState>
}

export interface Surveyed extends ReplicaReport {
  /** Its clock is ahead of ours by at least so much; negative where it is behind. */
  readonly clockAheadMs: number
}

/** As the server that leads it says. */
export interface LogState {
  readonly partition: number
  readonly firstSeq: number
  readonly lastSeq: number
  readonly bytes: number
  /** Infinity without a bound. */
  readonly bytesMax: number
  readonly copiesWanted: number
  readonly copies: ReadonlyArray<{
    readonly server: string
    readonly isLeader: boolean
    readonly isCurrent: boolean
    /** Operations that it is behind the leader. */
    readonly lag: number
  }>
}

/** Asks the servers and the replicas how they are. Rejects with LogUnavailable, ServerTooOld or UnknownGroup. */
export async function survey(options: SurveyOptions): Promise<Survey> {
  await using connection = await openConnection({ ...options, name: "lockstep-status" })
  return await surveyOver(connection, options)
}

/** As {@link survey}, for whoever asks again and again. */
export async function surveyOver(
  connection: Connection,
  { group, expected = [], patienceMs }: Pick<SurveyOptions, "group" | "expected" | "patienceMs">,
): Promise<Survey> {
  const { rosters, authority } = await describeGroup(connection, GroupName(group))
  // before the replicas: what is appended meanwhile is nobody's lag
  const logs = await Promise.all(rosters.map((_, partition) => readLog(connection, group, partition)))
  const names = [...expected, ...rosters.flatMap(({ voters, standbys }) => [...voters, ...standbys])]
  const signed = authority !== undefined
  return { group, signed, rosters, logs, ...(await askReplicas(connection, group, names, patienceMs)) }
}

/** Needs no log. */
export async function askReplicas(
  connection: Connection,
  group: string,
  names: ReadonlyArray<string>,
  patienceMs = 2000,
): Promise<Pick<Survey, "replicas" | "silent">> {
  const [word, askedMs, silent] = [randomUUID(), Date.now(), new Set(names)]
  const heard = new Map<string, Surveyed>()
  const { promise, resolve } = Promise.withResolvers<void>()
  const unsubscribe = subscribeToReports(connection, group, (subject, bytes) => {
    const report = reportIn(bytes, word)
    if (report === undefined || subject !== reportSubject(group, report.replica)) return
    const clockAheadMs = Math.max(0, report.clockMs - Date.now()) + Math.min(0, report.clockMs - askedMs)
    heard.set(report.replica, { ...report, clockAheadMs })
    if (silent.delete(report.replica) && silent.size === 0) setTimeout(resolve, UNLISTED_MS)
  })
  const ask = (): void => connection.publish(surveySubject(group), Buffer.from(word))
  const timers = [setTimeout(resolve, patienceMs), setInterval(ask, AGAIN_MS)]
  ask()
  await promise
  for (const timer of timers) clearTimeout(timer)
  unsubscribe()
  const replicas = [...heard.values()].toSorted((a, b) => byName(a.replica, b.replica))
  return { replicas, silent: [...silent].toSorted(byName) }
}

/** r2 comes before r10. */
export function byName(a: string, b: string): number {
  return a.localeCompare(b, "en", { numeric: true })
}

/** Replicas that nobody expects have so long after the last of the others. */
const UNLISTED_MS = 50
/** Other servers may not know of a new subscription yet. */
const AGAIN_MS = 400

/** What readers rely on: a faulty replica may say anything. */
const Answer = z.looseObject({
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

function reportIn(bytes: Uint8Array, word: string): ReplicaReport | undefined {
  try {
    const { survey: answered, ...report } = Answer.parse(JSON.parse(Buffer.from(bytes).toString()))
    return answered === word ? (report as unknown as ReplicaReport) : undefined // checked as far as it matters
  } catch {
    return undefined
  }
}

async function readLog(connection: Connection, group: string, partition: number): Promise<LogState> {
  const info = await streamInfo(connection, streamName(GroupName(group), Partition(partition)))
  if (info === undefined) throw new Error(`the log of partition ${partition} of ${group} is gone`)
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
