import { randomBytes } from "node:crypto"
import { define, defineAll } from "@lockstep/actor"
import { type Build, GroupName, Partition, ReplicaId } from "@lockstep/core"
import {
  checkKey,
  type Connection,
  createGroup,
  describeGroup,
  type Environment,
  type GroupDescriptor,
  GroupMismatch,
  type LogSettings,
  openConnection,
} from "@lockstep/nats"
import { CLIENT_LIMITS, contractOf } from "@lockstep/replication"
import { stateContract } from "../client/contract-watch.ts"
import { CHECKPOINT_EVERY_BATCHES, replicaIds } from "../admin/create.ts"
import { DiskMarker } from "../storage/disk-marker.ts"
import type { HostEvent } from "./events.ts"
import { type HostStatus, hostStatus } from "./former-names.ts"
import type { HostOptions } from "./host-options.ts"
import { rememberGroup, tellGroup } from "../group/find-group.ts"
import { checkTogether, hostable, usesLog, warningsOf } from "../group/hosting.ts"
import { KnownGroup } from "../group/known-group.ts"
import { tell } from "../group/listener.ts"
import { type LogStatus, LogWatch } from "./log-watch.ts"
import { actorBytesFor } from "./room.ts"
import { RosterWatch } from "./roster-watch.ts"
import { ReplicaHost } from "./replica-host.ts"
import type { StartedReplica } from "./replica-parts.ts"
import { answerSurveys, type ReplicaReport, reportOf } from "./replica-report.ts"
import { ShapeHistory } from "../group/shape-history.ts"
import { checkMarginEntries } from "../admin/truncate.ts"
import type { TimeAhead } from "../dev/time-ahead.ts"
import { admitTelemetry } from "../telemetry/traces/in-commands.ts"
import { Failovers } from "../telemetry/traces/failovers.ts"
import { Replays } from "../telemetry/traces/replays.ts"
import { Records } from "../telemetry/logs/records.ts"
import { ReplicaMetrics } from "../telemetry/metrics/replica-metrics.ts"

/** One replica of a group, running in this process. */
export interface Host extends AsyncDisposable {
  readonly group: GroupDescriptor
  readonly replica: ReplicaId
  /** What it executes with: the code of its classes, and the engine. */
  readonly build: Build
  /** By partition. */
  readonly status: ReadonlyArray<HostStatus>
  /** What the nats-servers say of the logs, by partition: nothing before they were asked first, some seconds after the start. */
  readonly logs: ReadonlyArray<LogStatus>
  /** It follows the log: no partition has halted. */
  readonly live: boolean
  /** It has executed all that was in the log when it started. */
  readonly caughtUp: boolean
  /** What it tells operators of itself, fit for JSON. */
  report(): ReplicaReport
  /**
   * Asks that another replica become the primary: of one partition, or of all. Does nothing where this replica is not the primary itself. What comes of
   * it is in `status`, and an event.
   */
  handOver(request: { readonly to: string; readonly partition?: number }): void
  /**
   * Stops following the log, sends what is decided, and disconnects. Where it is the primary, it ends what it executes, and hands over first.
   * `deadlineMs`: how long asynchronous commands may take yet, milliseconds; one that takes longer is cut off. Default: 10 000, as long as callers
   * wait by default.
   */
  drain(options?: { readonly deadlineMs?: number }): Promise<void>
}

const PURGE = "$JS.API.STREAM.PURGE."
/** Where the servers are asked what they say of themselves. */
const SETTINGS_SUBJECT = "lockstep.settings"

/** Where a group is made without settings: R1 and one gigabyte, for a developer's machine. */
export const DEVELOPMENT_LOG: LogSettings = { copies: 1, maxBytes: 1024 ** 3, maxEntryBytes: 1024 * 1024 }

/**
 * Runs one replica: follows the log of every partition, executes, and votes.
 *
 * Rejects with DefinitionError, LogUnavailable, ServerTooOld, UnknownGroup, GroupMismatch or UnsafeSetting, with
 * WrongBuild where its checkpoint is of classes or versions that it does not have, and with TypeError for options that no
 * group could fulfil.
 */
export function host(options: HostOptions): Promise<Host> {
  return hostAt(options)
}

/** As {@link host}; all replicas of a process may live in another time than their log. */
export async function hostAt(options: HostOptions, ahead?: TimeAhead): Promise<Host> {
  admitTelemetry()
  const definitions = defineAll(options.actors)
  const replica = ReplicaId(options.replica)
  checkNames(options, replica)
  if (options.truncateMarginEntries !== undefined) checkMarginEntries(options.truncateMarginEntries)
  for (const actorClass of options.actors) checkTogether(actorClass, options.actors[0] ?? actorClass)
  const hosted: Array<HostedPartition> = []
  // it concerns all partitions: the first one counts it, once there is one
  const onEvent = (event: HostEvent): void => tell(hosted[0]?.onEvent ?? options.onEvent, event)
  const connection = await openReplicaConnection(options, replica, onEvent)
  let watch: LogWatch | undefined
  let rosters: RosterWatch | undefined
  const drain: Host["drain"] = async ({ deadlineMs = options.drainMs ?? CLIENT_LIMITS.deadlineMs } = {}) => {
    watch?.close()
    rosters?.close()
    await Promise.all(hosted.map(({ replicaHost }) => replicaHost.close(deadlineMs)))
    for (const { metrics } of hosted) metrics.end()
    await connection.close()
  }
  try {
    const group = await joinGroup(connection, options, (detail) =>
      onEvent({ event: "group-differs", detail }),
    )
    checkKey(connection.key, group, `replica-${replica}`)
    if (options.standby !== true) checkKnown(group, replica)
    const contract = contractOf(options.actors.map((one) => [define(one), hostable(one, group)]))
    const environment = options.environment ?? currentEnvironment()
    const determinism = options.determinism ?? (environment === "production" ? "guarded" : "checked")
    const { describeBuild } = await import("../build/build.ts") // it takes time that callers need not
    const onWarning = (detail: string): void => onEvent({ event: "build-warning", detail })
    const build = describeBuild(definitions, { determinism, name: options.build, onWarning })
    const all = { connection, group, replica, definitions, options, determinism, build, environment, ahead }
    const shapes = await ShapeHistory.check(all)
    const hasJournal = options.actors.some((one) => hostable(one, group).uses.includes("journal"))
    const disks = hasJournal && !needsLog(options) ? await openDiskMarkers(all) : []
    stateContract(connection, { group: group.group, replica }, contract)
    for (let index = 0; index < group.partitions; index++)
      hosted.push(
        hostPartition({ ...all, partition: Partition(index), disk: disks[index] }, () => watch?.logs[index]),
      )
    shapes.commit(hosted.map(({ replicaHost }) => replicaHost.status))
    for (const detail of warningsOf(options.actors, group)) onEvent({ event: "mode-warning", detail })
    if (!needsLog(options)) rosters = watchRosters(all, hosted)
    watch = new LogWatch(connection, group, (event) => tell(hosted[event.partition]?.onEvent, event))
    const running = hostOf({ ...all, watch, replicaHosts: hosted.map((one) => one.replicaHost), drain })
    answerSurveys(connection, running)
    return running
  } catch (cause) {
    await drain()
    throw cause
  }
}

/** By partition. They share one loss id, so that one override covers a replaced disk. */
function openDiskMarkers({
  connection,
  group: descriptor,
  replica,
  options: { actors, dataDir, acceptDataLoss: acceptedLosses = [] },
}: Pick<StartedReplica, "connection" | "group" | "replica" | "options">): Promise<ReadonlyArray<DiskMarker>> {
  const { group, logIds, replicas: founders } = descriptor
  // Where actors move with the roster, the move itself fills a newcomer.
  const mustCopy =
    !founders.includes(replica) && actors.some((one) => hostable(one, descriptor).moves === undefined)
  const disk = {
    group,
    replica,
    mustCopy,
    dataDir,
    acceptedLosses,
    lossId: `d${randomBytes(5).toString("hex")}`,
  }
  return Promise.all(
    logIds.map((logId, index) =>
      DiskMarker.open(connection, { ...disk, logId, partition: Partition(index) }),
    ),
  )
}

/** Replicas that read no log are told its rosters, and tell callers what the group is. */
function watchRosters(
  {
    connection,
    group,
    replica,
    options,
  }: Pick<StartedReplica, "connection" | "group" | "replica" | "options">,
  hosted: ReadonlyArray<HostedPartition>,
): RosterWatch {
  const watch = new RosterWatch(connection, group, {
    known: knownGroup(options),
    onRoster: (partition, roster) => hosted[partition]?.replicaHost.follow(roster),
  })
  tellGroup(connection, watch, replica)
  return watch
}

function hostOf({
  group,
  replica,
  build,
  watch,
  replicaHosts,
  drain,
  options,
}: Pick<Host, "group" | "replica" | "build" | "drain"> & {
  readonly options: HostOptions
  readonly watch: LogWatch
  readonly replicaHosts: ReadonlyArray<ReplicaHost>
}): Host {
  return {
    group,
    replica,
    build,
    get logs() {
      return watch.logs
    },
    get status() {
      return replicaHosts.map(({ status }) => hostStatus(status))
    },
    get live() {
      return replicaHosts.every(({ live }) => live)
    },
    get caughtUp() {
      return replicaHosts.every(({ status }) => status.caughtUp)
    },
    report() {
      return reportOf(this, options)
    },
    handOver({ to, partition }) {
      const next = ReplicaId(to)
      for (const [index, replicaHost] of replicaHosts.entries())
        if (partition === undefined || partition === index) replicaHost.handOver(next)
    },
    drain,
    [Symbol.asyncDispose]: () => drain(),
  }
}

function openReplicaConnection(
  options: HostOptions,
  replica: ReplicaId,
  onEvent: (event: HostEvent) => void,
): Promise<Connection> {
  const { environment = currentEnvironment(), truncateMarginEntries } = options
  return openConnection(
    { ...options, name: `lockstep-replica-${replica}`, prefersFirstServer: !needsLog(options) },
    (detail, subject) => {
      // what it does only where it may is nothing that it lacks
      const isOptional =
        (truncateMarginEntries === undefined && subject.startsWith(PURGE)) ||
        subject.startsWith("status.") ||
        (subject === SETTINGS_SUBJECT && environment === "development")
      if (!isOptional) onEvent({ event: "forbidden", detail })
    },
    needsLog(options) ? "log" : "messages",
  )
}

/** All classes of a group are of one kind. */
function needsLog({ actors }: HostOptions): boolean {
  return actors.some(usesLog)
}

/** The replica of one partition, and who watches it. */
interface HostedPartition {
  readonly replicaHost: ReplicaHost
  readonly metrics: ReplicaMetrics
  /** Tells everybody. */
  readonly onEvent: (event: HostEvent) => void
}

function hostPartition(
  started: Omit<StartedReplica, "times">,
  log: () => LogStatus | undefined,
): HostedPartition {
  const { group, partition, replica, options } = started
  const place = { group: group.group, partition, replica }
  const metrics = new ReplicaMetrics(place)
  const telling = [new Records(place), new Replays(place), new Failovers(place)]
  const onEvent = metrics.hearing((event) => {
    for (const one of telling) one.event(event)
    options.onEvent?.(event)
  })
  const actorBytesMax = options.actorBytesMax ?? actorBytesFor(group.partitions)
  const { times } = metrics
  const replicaHost = new ReplicaHost({ ...started, options: { ...options, actorBytesMax, onEvent }, times })
  metrics.begin(replicaHost, log)
  return { replicaHost, metrics, onEvent }
}

/** Whether this process is one that customers depend on. */
export function currentEnvironment(): Environment {
  return process.env["NODE_ENV"] === "production" ? "production" : "development"
}

/** What can be known to be wrong before anything is sent. */
function checkNames({ actors, create, standby }: HostOptions, replica: ReplicaId): void {
  if (actors.length === 0) throw new TypeError("a host needs at least one actor class in `actors`")
  if (create === undefined) return
  const names = replicaIds(create.replicas)
  if (!names.includes(replica) && standby !== true)
    throw new TypeError(
      `replica ${replica} is none of the replicas in \`create\`, which are ${names.join(", ")}`,
    )
}

/** Throws GroupMismatch for a name that the group was not made with, and that no operator has added: it may be misspelt. */
function checkKnown({ group, replicas, rosters }: GroupDescriptor, replica: ReplicaId): void {
  const known = new Set([
    ...replicas,
    ...rosters.flatMap(({ voters, standbys, previous = [] }) => [...voters, ...standbys, ...previous]),
  ])
  const remedy = "use one of them, or say that it is a new one, which an operator will name (`standby`)"
  if (!known.has(replica)) throw new GroupMismatch(group, "replicas", [...known].join(), replica, remedy)
}

/** Makes the group, or finds it made; where the log is away, and can be done without, as it was known last. */
function joinGroup(
  connection: Connection,
  options: HostOptions,
  onDifference: (detail: string) => void,
): Promise<GroupDescriptor> {
  const stated = statedGroup(connection, options, onDifference)
  const known = knownGroup(options)
  return known === undefined ? stated : rememberGroup(known, stated)
}

/** Of a replica that has a folder, and can do without the log. */
function knownGroup(options: HostOptions): KnownGroup | undefined {
  if (needsLog(options) || options.dataDir === undefined) return undefined
  const of = { group: GroupName(options.group ?? "main"), replica: ReplicaId(options.replica) }
  return new KnownGroup(options.dataDir, of)
}

function statedGroup(
  connection: Connection,
  options: HostOptions,
  onDifference: (detail: string) => void,
): Promise<GroupDescriptor> {
  const group = GroupName(options.group ?? "main")
  const safety = { environment: options.environment ?? currentEnvironment(), accept: options.accept ?? [] }
  if (options.create === undefined) return describeGroup(connection, group, safety)
  const { checkpointEveryBatches } = options.create
  return createGroup(connection, {
    group,
    replicas: replicaIds(options.create.replicas),
    partitions: options.create.partitions ?? 1,
    checkpointEveryBatches: checkpointEveryBatches ?? CHECKPOINT_EVERY_BATCHES,
    log: { ...DEVELOPMENT_LOG, ...options.create.log },
    ...safety,
    adjustment: { how: "leave", wanted: { ...options.create.log, checkpointEveryBatches }, onDifference },
  })
}
