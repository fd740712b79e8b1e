import { type ActorDefinition, defineActor } from "@lockstep/actor"
import { statfsSync } from "node:fs"
import type { Build } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { DEFAULT_CLIENT_LIMITS } from "@lockstep/replication"
import type { HostStatus } from "./deprecated-names.ts"
import type { HostOptions } from "./host-options.ts"
import { validatedReplicationModeOf } from "../group/hosting.ts"
import type { LogStatus } from "./log-watch.ts"
import { messagingReportOf, REPORTED_CHANNELS_MAX } from "./messaging-report.ts"
import { answerOutboxQuery, SURVEY_ID_BYTES_MAX } from "./outbox-query.ts"
import { Fragmenter } from "../transport/fragmenter.ts"
import { type ClassShape, classShapeOf } from "../group/class-shape.ts"
import { RateLimiter } from "../telemetry/rate-limiter.ts"

/**
 * A replica's status report. It is served on the `/status` HTTP endpoint, and sent over NATS when an operator
 * requests the status of all replicas.
 */
export interface ReplicaReport {
  /** The replica's name. */
  readonly replica: string
  /** The group's name. */
  readonly group: string
  /**
   * The first eight characters of the digest that identifies the replica's build (its actor code and
   * JavaScript engine).
   */
  readonly build: string
  /** The id of the release that the replica runs. Absent if it was not started from `lockstep build`. */
  readonly release?: string | undefined
  /** The replica's Node version. */
  readonly engine: string | undefined
  /**
   * The replica's replication mode. If its actor classes have different modes, this is the mode with the
   * largest quorum.
   */
  readonly mode: {
    readonly kind: string
    readonly decides: string
    readonly quorum: number
    readonly usesLog: boolean
  }
  /**
   * True unless the replica has stopped running one of its partitions, after a `halted` or `failed` event.
   */
  readonly live: boolean
  /** True once the replica has caught up after its start. */
  readonly caughtUp: boolean
  /** The replica's wall clock, in milliseconds since the Unix epoch. */
  readonly clockMs: number
  /** Free and total space of the file system that holds `dataDir`. Undefined without a `dataDir`. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | undefined
  /**
   * The default time that the replica allows running commands to finish during a graceful shutdown
   * (`drain()`), in milliseconds.
   */
  readonly drainMs: number
  /** The status of each partition. */
  readonly partitions: ReadonlyArray<PartitionReport>
  /** The versions and fields of the replica's classes. Absent in reports from earlier releases. */
  readonly shapes?: ReadonlyArray<ClassShape>
  /**
   * Indicates that the replica applies membership changes in `multiMaster` mode. This release always sets it
   * to true. It is absent in reports from earlier releases, whose `multiMaster` replicas ignore membership
   * changes.
   */
  readonly followsRosters?: true
  /** The version of each of the replica's workflows, by `Class.method`. Absent in releases without workflows. */
  readonly workflows?: Readonly<Record<string, number>>
  /** Subjects of channels that the servers have forbidden the replica to use since it started. Absent if none. */
  readonly forbiddenChannels?: ReadonlyArray<string>
}

/** The part of a {@link ReplicaReport} that describes one partition. */
export type PartitionReport = Readonly<ReturnType<typeof partitionReportOf>>

interface Reporter {
  readonly group: GroupDescriptor
  readonly replica: string
  readonly build: Build
  readonly status: ReadonlyArray<HostStatus>
  readonly logs: ReadonlyArray<LogStatus>
  readonly live: boolean
  readonly caughtUp: boolean
  report(): ReplicaReport
}

/**
 * Returns the NATS subject on which operators request status reports from all replicas. The payload of a
 * request is a request id. Each reply repeats that id in its `survey` field.
 */
export function statusRequestSubject(group: string): string {
  return `status.${group}`
}

/**
 * Returns the NATS subject on which `replica` publishes its status reports. NATS permissions prevent a
 * replica from publishing on another replica's subject.
 */
export function statusReportSubject(group: string, replica: string): string {
  return `status.${group}.${replica}`
}

const ANSWERS_PER_SECOND = 100
/** Holds the longest history of a run, as Base64. */
const REPORT_BYTES_MAX = 8 * 1024 * 1024

/**
 * Replies to operators' status requests with this replica's status report, until the connection closes.
 * A longer request is a query about the outbox. Replies are rate-limited.
 */
export function serveStatusRequests(connection: Connection, host: Reporter): void {
  const { group } = host.group
  const [rate, queryRate] = [new RateLimiter(ANSWERS_PER_SECOND), new RateLimiter(ANSWERS_PER_SECOND)]
  connection.subscribe(statusRequestSubject(group), (_, request) => {
    const isQuery = request.length > SURVEY_ID_BYTES_MAX
    if (!(isQuery ? queryRate : rate).take()) return
    const reply = isQuery
      ? answerOutboxQuery(request, host.status)
      : { survey: Buffer.from(request).toString(), ...host.report() }
    if (reply === undefined) return
    const answer = Buffer.from(JSON.stringify(reply))
    for (const part of new Fragmenter().split(answer, connection.payloadBytesMax))
      connection.publishUnlessCongested(statusReportSubject(group, host.replica), part)
  })
}

/**
 * Subscribes to the status reports of a group's replicas, reassembling fragmented ones. Returns a function
 * that unsubscribes.
 */
export function subscribeToStatusReports(
  connection: Connection,
  group: string,
  onReport: (subject: string, bytes: Uint8Array) => void,
): () => void {
  const fragmenter = new Fragmenter(REPORT_BYTES_MAX)
  return connection.subscribe(statusReportSubject(group, "*"), (subject, part) => {
    const bytes = fragmenter.reassemble(subject, part)
    if (bytes !== undefined) onReport(subject, bytes)
  })
}

export function replicaReportOf(
  host: Reporter,
  { actors, dataDir, drainMs }: HostOptions,
  forbiddenChannels: ReadonlyArray<string>,
): ReplicaReport {
  const { kind, traits, quorum, uses } = actors
    .map((actorClass) => validatedReplicationModeOf(actorClass, host.group))
    .reduce((most, other) => (other.quorum > most.quorum ? other : most))
  return {
    replica: host.replica,
    group: host.group.group,
    build: host.build.digest.slice(0, 8),
    release: process.env["LOCKSTEP_RELEASE"],
    shapes: actors.map(defineActor).map(classShapeOf),
    followsRosters: true,
    workflows: Object.fromEntries(actors.map(defineActor).flatMap(workflowVersionsOf)),
    ...(forbiddenChannels.length > 0 && { forbiddenChannels }),
    engine: host.build.parts.get("Node"),
    mode: { kind, decides: traits.decides, quorum, usesLog: uses.includes("log") },
    live: host.live,
    caughtUp: host.caughtUp,
    clockMs: Date.now(),
    disk: dataDir === undefined ? undefined : diskOf(dataDir),
    drainMs: drainMs ?? DEFAULT_CLIENT_LIMITS.deadlineMs,
    partitions: host.status.map((status, partition) =>
      partitionReportOf(status, { partition, partitions: host.group.partitions }, host.logs[partition]),
    ),
  }
}

function workflowVersionsOf({ type, members }: ActorDefinition): ReadonlyArray<readonly [string, number]> {
  return [...members.values()].flatMap(({ name, workflow }) =>
    workflow === undefined ? [] : [[`${type}.${name}`, workflow.version] as const],
  )
}

function diskOf(folder: string): ReplicaReport["disk"] {
  try {
    const { bavail, blocks, bsize } = statfsSync(folder)
    return { freeBytes: bavail * bsize, totalBytes: blocks * bsize }
  } catch {
    return undefined // the journal or checkpoints report disk errors
  }
}

function partitionReportOf(
  status: HostStatus,
  { partition, partitions }: { readonly partition: number; readonly partitions: number },
  log: LogStatus | undefined,
) {
  const { build, term, reign } = status
  return {
    partition,
    // From the NATS servers: how full the log is, and which copies have lost entries.
    log,
    applied: status.applied,
    chain: status.chain,
    caughtUp: status.caughtUp,
    halted: status.halted,
    actors: status.actors,
    sessions: status.sessions,
    executed: status.executed,
    stable: status.stable,
    durable: status.durable,
    epoch: status.roster.epoch,
    role: status.role,
    // In primary-backup mode, a rejoined replica serves normally and its probation flag is never cleared.
    onProbation: status.onProbation && term === undefined,
    schema: status.schema.number,
    waits: status.waits,
    lostLog: status.lostLog,
    // The active build, if the log records one.
    build: build && { ...build, stated: build.stated.slice(0, 8), own: build.own?.slice(0, 8) },
    repeated: status.repeated,
    malformed: status.malformed,
    quorums: status.quorums?.(),
    // Absent if the replica cannot enforce rate limits, as in earlier releases.
    rateLimits: status.rateLimits?.(),
    // Absent unless a class has `messaging: true`.
    ...(status.messaging && {
      messaging: messagingReportOf(status.messaging(), Math.floor(REPORTED_CHANNELS_MAX / partitions)),
    }),
    // Each backup's lag, converted because a Map does not serialise to JSON.
    term: term && { ...term, lag: Object.fromEntries(term.lag) },
    reign: reign && { ...reign, lag: Object.fromEntries(reign.lag) },
  }
}
