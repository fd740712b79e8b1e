import { define } from "@lockstep/actor"
import { statfsSync } from "node:fs"
import type { Build } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { CLIENT_LIMITS } from "@lockstep/replication"
import type { HostStatus } from "./former-names.ts"
import type { HostOptions } from "./host-options.ts"
import { hostable } from "../group/hosting.ts"
import type { LogStatus } from "./log-watch.ts"
import { Parcels } from "../transport/parcels.ts"
import { type ClassShape, shapeOf } from "../group/class-shape.ts"
import { Rate } from "../telemetry/rate.ts"

/** What a replica says of itself, on `/status` and to a survey. */
export interface ReplicaReport {
  readonly replica: string
  readonly group: string
  readonly build: string
  readonly engine: string | undefined
  /** Of its classes, the one that needs most equal answers. */
  readonly mode: {
    readonly kind: string
    readonly decides: string
    readonly quorum: number
    readonly usesLog: boolean
  }
  readonly live: boolean
  readonly caughtUp: boolean
  /** Its machine's time, milliseconds since 1970. */
  readonly clockMs: number
  /** Of the file system of its folder, where it has one. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number } | undefined
  readonly drainMs: number
  readonly partitions: ReadonlyArray<PartitionReport>
  /** The fields of its classes. Replicas of earlier releases do not report them. */
  readonly shapes?: ReadonlyArray<ClassShape>
  /** Absent in earlier releases, whose multi-master replicas ignore a new roster. */
  readonly followsRosters?: true
}

/** What it says of one partition. */
export type PartitionReport = Readonly<ReturnType<typeof partitionOf>>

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

/** Operators ask all replicas how they are. The message is a word, which answers repeat as `survey`. */
export function surveySubject(group: string): string {
  return `status.${group}`
}

/** A replica's answer. Permissions let each replica publish on its own only. */
export function reportSubject(group: string, replica: string): string {
  return `status.${group}.${replica}`
}

const ANSWERS_PER_SECOND = 100
const WORD_BYTES_MAX = 64
const REPORT_BYTES_MAX = 4 * 1024 * 1024

/** As long as it is connected. */
export function answerSurveys(connection: Connection, host: Reporter): void {
  const { group } = host.group
  const rate = new Rate(ANSWERS_PER_SECOND)
  connection.subscribe(surveySubject(group), (_, word) => {
    if (word.length > WORD_BYTES_MAX || !rate.take()) return
    const answer = Buffer.from(JSON.stringify({ survey: Buffer.from(word).toString(), ...host.report() }))
    for (const part of new Parcels().pack(answer, connection.payloadBytesMax))
      connection.offer(reportSubject(group, host.replica), part)
  })
}

/** Subscribes to the group's reports, and reassembles long ones. Returns the function that unsubscribes. */
export function subscribeToReports(
  connection: Connection,
  group: string,
  onReport: (subject: string, bytes: Uint8Array) => void,
): () => void {
  const parcels = new Parcels(REPORT_BYTES_MAX)
  return connection.subscribe(reportSubject(group, "*"), (subject, part) => {
    const bytes = parcels.unpack(subject, part)
    if (bytes !== undefined) onReport(subject, bytes)
  })
}

export function reportOf(host: Reporter, { actors, dataDir, drainMs }: HostOptions): ReplicaReport {
  const { kind, traits, quorum, uses } = actors
    .map((actorClass) => hostable(actorClass, host.group))
    .reduce((most, other) => (other.quorum > most.quorum ? other : most))
  return {
    replica: host.replica,
    group: host.group.group,
    build: host.build.digest.slice(0, 8),
    shapes: actors.map(define).map(shapeOf),
    followsRosters: true,
    engine: host.build.parts.get("Node"),
    mode: { kind, decides: traits.decides, quorum, usesLog: uses.includes("log") },
    live: host.live,
    caughtUp: host.caughtUp,
    clockMs: Date.now(),
    disk: dataDir === undefined ? undefined : diskOf(dataDir),
    drainMs: drainMs ?? CLIENT_LIMITS.deadlineMs,
    partitions: host.status.map((status, partition) => partitionOf(status, partition, host.logs[partition])),
  }
}

function diskOf(folder: string): ReplicaReport["disk"] {
  try {
    const { bavail, blocks, bsize } = statfsSync(folder)
    return { freeBytes: bavail * bsize, totalBytes: blocks * bsize }
  } catch {
    return undefined // whoever writes there tells why
  }
}

function partitionOf(status: HostStatus, partition: number, log: LogStatus | undefined) {
  const { build, term, reign } = status
  return {
    partition,
    // of the nats-servers: how full it is, and whose copy has lost entries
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
    // with a primary, one that has begun anew serves like any other, and nobody ends its probation
    onProbation: status.onProbation && term === undefined,
    schema: status.schema.number,
    waits: status.waits,
    lostLog: status.lostLog,
    // which build executes, where the log states one
    build: build && { ...build, stated: build.stated.slice(0, 8), own: build.own?.slice(0, 8) },
    repeated: status.repeated,
    malformed: status.malformed,
    quorums: status.quorums?.(),
    // by how much each backup is behind: a Map is nothing in JSON
    term: term && { ...term, lag: Object.fromEntries(term.lag) },
    reign: reign && { ...reign, lag: Object.fromEntries(reign.lag) },
  }
}
