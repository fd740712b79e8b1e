import type { PartitionReport } from "@lockstep/runtime"
import type { Manifest } from "../manifest/manifest.ts"
import type { GroupStatusSnapshot } from "../status/survey.ts"
import type { DoctorFinding } from "./finding.ts"
import type { ServerReport } from "./servers.ts"

const SKEW_MS_MAX = 1000
/**
 * Extra shutdown time that a replica needs after its running calls have finished. The replica uses this time
 * to hand over its role to another replica and to flush telemetry. The process supervisor must not send
 * SIGKILL before this time has passed.
 */
const MARGIN_MS = 5000
const FREE_BYTES_MIN = 256 * 1024 ** 2
const LOG_USED_MAX = 0.75

export function* checkLogCopies(
  { log }: Manifest,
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
        remedy:
          "start the servers whose copy of the log is out of date; do not restart any other server until all copies are up to date",
      }
    const damaged = replicas.flatMap(({ partitions }) => partitions[partition]?.log?.damaged ?? [])
    for (const server of new Set(damaged.map((copy) => copy.server)))
      yield {
        found: `server ${server} is missing entries in its copy of the log of partition ${partition}`,
        remedy:
          'make the server download the log again from the other servers (docs/operating/replica.md, "A copy of the log that lacks entries")',
      }
  }
}

export function* checkReplicaHealth({
  replicas,
  silent,
  rosters,
}: GroupStatusSnapshot): Generator<DoctorFinding> {
  for (const name of silent)
    yield {
      found: `replica ${name} does not respond`,
      remedy:
        "start the replica and check its output for errors; if the replica is lost for good, replace its entry in the manifest and run lockstep apply",
    }
  for (const { replica, partitions } of replicas) {
    if (rosters.some((roster) => !roster.voters.some((voter) => voter === replica)))
      yield {
        found: `replica ${replica} is running but is not a voting member of the group`,
        remedy:
          "run lockstep apply to make the replica a voting member; if another replica has taken its place, stop the old replica instead",
      }
    for (const report of partitions) {
      const trouble = partitionFindingOf(replica, report)
      if (trouble !== undefined)
        yield { ...trouble, found: `in partition ${report.partition}, replica ${replica} ${trouble.found}` }
    }
  }
}

function partitionFindingOf(
  replica: string,
  { halted, onProbation, caughtUp, waits, term }: PartitionReport,
): DoctorFinding | undefined {
  const remedy =
    "do not restart another replica until this one has recovered; to watch the recovery, run lockstep status --watch"
  if (halted !== undefined)
    return {
      found: `has halted: ${halted.detail}`,
      remedy:
        "repair the group's replication log, or restore that log from a backup (docs/operating/backup.md); restarting the replica is not enough",
    }
  if (onProbation) return { found: "is on probation", remedy }
  if (!caughtUp) return { found: waits === undefined ? "has not caught up" : `is waiting: ${waits}`, remedy }
  return term === undefined || term.inSync.some((one) => one === replica)
    ? undefined
    : { found: "is not in sync", remedy }
}

export function* checkDiskSpace(
  manifest: Manifest,
  servers: ReadonlyArray<ServerReport>,
  survey?: GroupStatusSnapshot,
): Generator<DoctorFinding> {
  const { log, partitions } = manifest
  const { logs = [], replicas = [] } = survey ?? {}
  const remedy = "use a larger disk, or lower log.maxBytes in the manifest"
  const bound = Math.ceil((partitions * log.copies) / log.servers.length) * log.maxBytes
  for (const { name, storeBytesMax } of servers)
    if (storeBytesMax < bound)
      yield {
        found: `server ${name} has a storage limit of ${formatBytes(storeBytesMax)}, but the logs on that server may grow to ${formatBytes(bound)}`,
        remedy,
      }
  // servers do not report free disk space, but a replica on the same host has its data folder next to theirs
  for (const { replica, disk } of replicas) {
    const host = manifest.replicas.find(({ name }) => name === replica)?.host
    const beside = new Set(log.servers.filter((one) => one.host === host).map(({ name }) => name))
    const needed = logs
      .flatMap((one) =>
        one.copies.filter(({ server }) => beside.has(server)).map(() => one.bytesMax - one.bytes),
      )
      .reduce((sum, bytes) => sum + bytes, FREE_BYTES_MIN)
    if (disk !== undefined && disk.freeBytes < needed)
      yield {
        found: `the disk of replica ${replica} has ${formatBytes(disk.freeBytes)} free, but needs ${formatBytes(needed)} free so that checkpoints and logs can grow`,
        remedy,
      }
  }
  for (const { partition, bytes, bytesMax } of logs)
    if (bytes > LOG_USED_MAX * bytesMax)
      yield {
        found: `the log of partition ${partition} uses ${formatBytes(bytes)} of ${formatBytes(bytesMax)}; calls will be rejected when it is full`,
        remedy:
          'raise log.maxBytes, run `lockstep apply`, and find out why the log is not being truncated (docs/operating/replica.md, "A log that fills up")',
      }
}

export function* checkClockSkew(
  servers: ReadonlyArray<ServerReport>,
  survey?: GroupStatusSnapshot,
): Generator<DoctorFinding> {
  const all = [
    ...servers.map(({ name, clockAheadMs }) => [`server ${name}`, clockAheadMs] as const),
    ...(survey?.replicas ?? []).map(
      ({ replica, clockAheadMs }) => [`replica ${replica}`, clockAheadMs] as const,
    ),
  ]
  for (const [who, aheadMs] of all)
    if (Math.abs(aheadMs) > SKEW_MS_MAX)
      yield {
        found: `the clock of ${who} is ${Math.round(Math.abs(aheadMs) / 1000)} s ${aheadMs > 0 ? "ahead of" : "behind"} this machine's`,
        remedy: "enable NTP on this machine and on the host whose clock differs: timedatectl set-ntp true",
      }
}

export function* checkShutdownTimeouts(
  { replicas }: GroupStatusSnapshot,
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

function formatBytes(bytes: number): string {
  return bytes < 1024 ** 3 ? `${Math.round(bytes / 1024 ** 2)} MiB` : `${(bytes / 1024 ** 3).toFixed(1)} GiB`
}
