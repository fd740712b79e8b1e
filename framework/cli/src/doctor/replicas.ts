import type { Connection } from "@lockstep/nats"
import {
  collectGroupStatus,
  describeDispute,
  describeQuarantines,
  describeStuckCall,
  describeTooOld,
  stuckCallsOf,
  type GroupStatusSnapshot,
  requestReplicaReports,
} from "@lockstep/operator/readers"
import { type PartitionReport, type ReplicaReport, until } from "@lockstep/runtime"
import { isSurgeNameFree, SURGE_NAME } from "../keys/permissions.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { DoctorFinding, DoctorWarning } from "./finding.ts"
import { REPLY_TIMEOUT_MS } from "./servers.ts"
import { statusQueryOf } from "../deployment/group-selection.ts"

/** How long a replica may take to reach the position that the log had when the survey began. */
const CATCH_UP_TIMEOUT_MS = 10_000
const POLL_INTERVAL_MS = 200

/**
 * Surveys a group, and follows each replica that is behind until it has reached a fixed position: the log's
 * end at the start. In a busy group every replica trails the log's moving end, but only a sick one fails this.
 */
export async function surveyUntilCaughtUp(
  connection: Connection,
  manifest: Manifest,
): Promise<GroupStatusSnapshot> {
  const { group } = manifest
  const survey = await collectGroupStatus(connection, {
    ...statusQueryOf(manifest),
    patienceMs: REPLY_TIMEOUT_MS,
  })
  const reports = new Map(survey.replicas.map((report) => [report.replica, report]))
  const findBehind = (): ReadonlyArray<string> =>
    [...reports.values()].filter((one) => mayCatchUp(one, survey.logs)).map((one) => one.replica)
  const haveCaughtUp = async (): Promise<boolean> => {
    const behind = findBehind()
    if (behind.length === 0) return true
    for (const report of (await requestReplicaReports(connection, group, behind)).replicas)
      if (behind.includes(report.replica)) reports.set(report.replica, report)
    return findBehind().length === 0
  }
  await until(haveCaughtUp, { timeoutMs: CATCH_UP_TIMEOUT_MS, intervalMs: POLL_INTERVAL_MS })
  return { ...survey, replicas: [...reports.values()] }
}

function mayCatchUp(report: ReplicaReport, logs: GroupStatusSnapshot["logs"]): boolean {
  return report.live && report.partitions.some((one) => lagOf(report, one, logs) !== undefined)
}

export function* checkReplicaHealth(
  manifest: Manifest,
  { replicas, silent, tooOld = [], rosters, logs, placement }: GroupStatusSnapshot,
): Generator<DoctorFinding | DoctorWarning> {
  yield* [describeTooOld({ tooOld }) ?? []].flat()
  yield* stuckCallsOf({ replicas }).map(describeStuckCall)
  yield* rosters.flatMap((_, partition) => describeDispute({ replicas, rosters }, partition) ?? [])
  for (const notice of describeQuarantines({ replicas })) yield { ...notice, isWarning: true }
  // `checkBuilds` reports the extra voter of an upgrade
  const isRegular = (name: string): boolean => name !== SURGE_NAME || !isSurgeNameFree(manifest)
  for (const name of silent.filter((one) => isRegular(one) && !tooOld.includes(one)))
    yield {
      found: `replica ${name} does not respond`,
      remedy:
        "start the replica and check its output for errors; if the replica is lost for good, replace its entry in the manifest and run lockstep apply",
    }
  for (const report of replicas.filter(({ replica }) => isRegular(replica))) {
    const { replica, partitions, live } = report
    // `checkPlacement` judges the rosters of a placed group
    if (
      placement === undefined &&
      rosters.some((roster) => !roster.voters.some((voter) => voter === replica))
    )
      yield {
        found: `replica ${replica} is running but is not a voting member of the group`,
        remedy:
          "run lockstep apply to make the replica a voting member; if another replica has taken its place, stop the old replica instead",
      }
    if (!live && partitions.every(({ halted }) => halted === undefined))
      yield {
        found: `replica ${replica} has failed`,
        remedy: "find the cause in its output, then restart it",
      }
    for (const partition of partitions) {
      const trouble = troubleOf(report, partition, logs)
      if (trouble !== undefined)
        yield {
          ...trouble,
          found: `in partition ${partition.partition}, replica ${replica} ${trouble.found}`,
        }
    }
  }
}

function troubleOf(
  report: ReplicaReport,
  partition: PartitionReport,
  logs: GroupStatusSnapshot["logs"],
): DoctorFinding | undefined {
  if (partition.halted !== undefined)
    return { found: `has halted: ${partition.halted.detail}`, remedy: haltRemedyOf(partition.halted) }
  const found = partition.onProbation ? "is on probation" : lagOf(report, partition, logs)
  const remedy =
    "do not restart another replica until this one has recovered; to watch the recovery, run lockstep status --watch"
  if (found === undefined) return undefined
  return {
    found,
    remedy: partition.waits === undefined ? remedy : `do what the replica asks for. Otherwise, ${remedy}`,
  }
}

function haltRemedyOf({ reason }: NonNullable<PartitionReport["halted"]>): string {
  switch (reason) {
    case "state-diverged":
      return "find the cause with lockstep inspect --dissents. Deploy corrected code with lockstep upgrade, or repair the replica (docs/operating/troubleshooting.md#replicas-disagree)"
    case "store-damaged":
      return "check its disk, then restore or empty its data directory. Writes that only this replica had are lost with that directory (docs/operating/recovery.md#a-lost-disk)"
    case "wrong-build":
    case "other-setting":
      return "start it with the same code and settings as the other replicas"
    default:
      return "repair the group's replication log, or restore that log from a backup (docs/operating/recovery.md); restarting the replica is not enough"
  }
}

/** Describes how a replica is behind, or returns undefined if it is not. */
function lagOf(
  { replica, mode }: ReplicaReport,
  { partition, caughtUp, waits, applied, role, term, stuck }: PartitionReport,
  logs: GroupStatusSnapshot["logs"],
): string | undefined {
  // A stuck call has a finding of its own, and waiting does not help.
  if (stuck !== undefined) return undefined
  if (!caughtUp) return waits === undefined ? "has not caught up" : `is waiting: ${waits}`
  const lastSeq = logs[partition]?.lastSeq ?? 0
  if (mode.usesLog && applied < lastSeq) return `is behind: it has executed ${applied} of ${lastSeq} entries`
  return role === "voter" && term?.inSync.some((one) => one === replica) === false
    ? "is not in sync"
    : undefined
}

/** Reports what an unfinished upgrade leaves behind: different code, or the extra voter. */
export function* checkBuilds(
  manifest: Manifest,
  { replicas, rosters }: GroupStatusSnapshot,
): Generator<DoctorFinding> {
  const remedy =
    "if no upgrade is running, run lockstep upgrade with the code that all replicas should run. With erasure coding, restart them on it"
  const versions = Map.groupBy(replicas, ({ build, release }) =>
    release === undefined ? `build ${build}` : `build ${build} of release ${release}`,
  )
  const parts = Array.from(
    versions,
    ([version, same]) => `${version} on ${same.map((one) => one.replica).join(", ")}`,
  )
  if (parts.length > 1) yield { found: `the replicas run different code: ${parts.join("; ")}`, remedy }
  const members: ReadonlyArray<string> = rosters.flatMap(({ voters, standbys }) => [...voters, ...standbys])
  if (isSurgeNameFree(manifest) && members.includes(SURGE_NAME))
    yield {
      found: `${SURGE_NAME}, the temporary voter of an upgrade, is still a member of the group`,
      remedy: "if no upgrade is running, repeat the interrupted lockstep upgrade, which removes it",
    }
}
