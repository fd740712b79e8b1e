import { type GroupStatusSnapshot, unsettledSplitOf } from "@lockstep/operator/readers"
import { partitionReportIn } from "@lockstep/runtime"
import { isCrowded, type Manifest } from "../manifest/manifest.ts"
import type { DoctorFinding, DoctorObservation } from "./finding.ts"
import { FULL_DISK_REMEDY, type ServerReport } from "./servers.ts"

const SKEW_MS_MAX = 1000
/**
 * Extra shutdown time that a replica needs after its running calls have finished. The replica uses this time
 * to hand over its role to another replica and to flush telemetry. The process supervisor must not send
 * SIGKILL before this time has passed.
 */
const MARGIN_MS = 5000

export function* checkLogCopies(
  { log, existingCluster }: Manifest,
  { logs, replicas }: GroupStatusSnapshot,
): Generator<DoctorFinding> {
  for (const { partition, copiesWanted, copies: all } of logs) {
    const current = all.filter(({ isCurrent }) => isCurrent).map(({ server }) => server)
    if (copiesWanted < log.copies)
      yield {
        found: `the log of partition ${partition} is configured with ${copiesWanted} copies, but the manifest specifies ${log.copies}`,
        remedy: "lockstep apply",
      }
    if (current.length < copiesWanted)
      yield {
        found: `only ${current.length} of ${copiesWanted} copies of the log of partition ${partition} are up to date (${current.join(", ")})`,
        remedy: `start the servers whose copy of the log is out of date; do not restart any other server until all copies are up to date. ${FULL_DISK_REMEDY}`,
      }
    const holders = all.map(({ server }) => server)
    if (existingCluster === undefined && isCrowded(log.servers, holders))
      yield {
        found: `the log of partition ${partition} has too many copies in one zone (its servers are ${holders.join(", ")})`,
        remedy: "lockstep apply",
      }
    const damaged = replicas.flatMap((report) => partitionReportIn(report, partition)?.log?.damaged ?? [])
    for (const server of new Set(damaged.map((copy) => copy.server)))
      yield {
        found: `server ${server} is missing entries in its copy of the log of partition ${partition}`,
        remedy:
          'make the server download the log again from the other servers (docs/operating/troubleshooting.md, "A copy of the log that lacks entries")',
      }
  }
}

/** A restart is safe during a split, but a split that holds messages needs an operator now. */
export function* checkPartitions(
  { partitions }: Manifest,
  survey: GroupStatusSnapshot,
): Generator<DoctorObservation> {
  const [split, { length }] = [unsettledSplitOf(survey), survey.rosters]
  if (split !== undefined)
    yield { found: split.found, remedy: split.remedy, ...(!split.isBlocking && { isWarning: true }) }
  else if (partitions !== length)
    yield {
      found: `the manifest has partitions: ${partitions}, but the group has ${length}`,
      remedy: partitions % length === 0 ? "run lockstep apply" : `set partitions: ${length}, or a multiple`,
      isWarning: true,
    }
}

export function* checkClockSkew(
  servers: ReadonlyArray<ServerReport>,
  replicas: GroupStatusSnapshot["replicas"],
): Generator<DoctorFinding> {
  const all = [
    ...servers.map(({ name, clockAheadMs }) => [`server ${name}`, clockAheadMs] as const),
    ...replicas.map(({ replica, clockAheadMs }) => [`replica ${replica}`, clockAheadMs] as const),
  ]
  for (const [who, aheadMs] of all)
    if (Math.abs(aheadMs) > SKEW_MS_MAX)
      yield {
        found: `the clock of ${who} is ${Math.round(Math.abs(aheadMs) / 1000)} s ${aheadMs > 0 ? "ahead of" : "behind"} this machine's`,
        remedy: "enable NTP on this machine and on the host whose clock differs: timedatectl set-ntp true",
      }
}

export function* checkShutdownTimeouts(
  replicas: GroupStatusSnapshot["replicas"],
  killMs: number,
): Generator<DoctorFinding> {
  for (const { replica, drainMs } of replicas)
    if (drainMs + MARGIN_MS > killMs)
      yield {
        found: `on shutdown, replica ${replica} may be killed too early: it needs up to ${drainMs / 1000} s for running commands plus ${MARGIN_MS / 1000} s to exit, but its process supervisor sends SIGKILL after ${killMs / 1000} s`,
        remedy:
          "set drainMs only in the manifest (remove any LOCKSTEP_DRAIN_MS that you set by hand), run lockstep render, and restart the replica",
      }
}
