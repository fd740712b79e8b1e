import type { PartitionReport } from "@lockstep/runtime"
import type { Manifest } from "../manifest/manifest.ts"
import type { Survey } from "../status/survey.ts"
import type { Finding } from "./finding.ts"
import type { ServerReport } from "./servers.ts"

const SKEW_MS_MAX = 1000
/** Between the end of a drain and the kill, for a hand-over and the last telemetry. */
const MARGIN_MS = 5000
const FREE_BYTES_MIN = 256 * 1024 ** 2
const LOG_USED_MAX = 0.75

export function* copies({ log }: Manifest, { logs, replicas }: Survey): Generator<Finding> {
  for (const { partition, copiesWanted, copies: all } of logs) {
    const current = all.filter(({ isCurrent }) => isCurrent).map(({ server }) => server)
    if (copiesWanted < log.copies)
      yield {
        found: `log ${partition} has ${copiesWanted} of the manifest's ${log.copies} copies`,
        remedy: "lockstep apply",
      }
    if (current.length < copiesWanted)
      yield {
        found: `${current.length} of ${copiesWanted} copies of log ${partition} are current (${current.join(", ")})`,
        remedy: "let the other servers run and catch up; restart none of these until then",
      }
    const damaged = replicas.flatMap(({ partitions }) => partitions[partition]?.log?.damaged ?? [])
    for (const server of new Set(damaged.map((copy) => copy.server)))
      yield {
        found: `server ${server}'s copy of log ${partition} lacks entries`,
        remedy:
          'let it fetch its copy again (docs/operating/replica.md, "A copy of the log that lacks entries")',
      }
  }
}

export function* voters({ replicas, silent, rosters }: Survey): Generator<Finding> {
  for (const name of silent)
    yield {
      found: `replica ${name} does not answer`,
      remedy: "start it and read its log; or replace it in the manifest, then: lockstep apply",
    }
  for (const { replica, partitions } of replicas) {
    if (rosters.some((roster) => !roster.voters.some((voter) => voter === replica)))
      yield {
        found: `replica ${replica} runs, and is no voter`,
        remedy: "lockstep apply, or stop it if it was replaced",
      }
    for (const report of partitions) {
      const trouble = troubleOf(replica, report)
      if (trouble !== undefined)
        yield { ...trouble, found: `in partition ${report.partition}, replica ${replica} ${trouble.found}` }
    }
  }
}

function troubleOf(
  replica: string,
  { halted, onProbation, caughtUp, waits, term }: PartitionReport,
): Finding | undefined {
  const remedy = "restart no other replica until it is back: lockstep status --watch"
  if (halted !== undefined)
    return {
      found: `has halted: ${halted.detail}`,
      remedy: "repair or restore the log (docs/operating/backup.md); a restart alone does not help",
    }
  if (onProbation) return { found: "is on probation", remedy }
  if (!caughtUp) return { found: waits === undefined ? "has not caught up" : `waits: ${waits}`, remedy }
  return term === undefined || term.inSync.some((one) => one === replica)
    ? undefined
    : { found: "is not in sync", remedy }
}

export function* disks(
  manifest: Manifest,
  servers: ReadonlyArray<ServerReport>,
  survey?: Survey,
): Generator<Finding> {
  const { log, partitions } = manifest
  const { logs = [], replicas = [] } = survey ?? {}
  const remedy = "give it a larger disk, or the log a smaller maxBytes"
  const bound = Math.ceil((partitions * log.copies) / log.servers.length) * log.maxBytes
  for (const { name, storeBytesMax } of servers)
    if (storeBytesMax < bound)
      yield {
        found: `server ${name} has room for ${size(storeBytesMax)}, and its logs may grow to ${size(bound)}`,
        remedy,
      }
  // servers do not say what is free now, but a replica on the same host has its folder beside theirs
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
        found: `the disk of replica ${replica} has ${size(disk.freeBytes)} free, and checkpoints and logs there need ${size(needed)}`,
        remedy,
      }
  }
  for (const { partition, bytes, bytesMax } of logs)
    if (bytes > LOG_USED_MAX * bytesMax)
      yield {
        found: `log ${partition} holds ${size(bytes)} of ${size(bytesMax)}, and will refuse calls when it is full`,
        remedy:
          'raise log.maxBytes, run `lockstep apply`, and see why it is not truncated (docs/operating/replica.md, "A log that fills up")',
      }
}

export function* clocks(servers: ReadonlyArray<ServerReport>, survey?: Survey): Generator<Finding> {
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
        remedy: "let NTP set both: timedatectl set-ntp true",
      }
}

export function* drainTimes({ replicas }: Survey, killMs: number): Generator<Finding> {
  for (const { replica, drainMs } of replicas)
    if (drainMs + MARGIN_MS > killMs)
      yield {
        found: `replica ${replica} drains for ${drainMs / 1000} s, needs ${MARGIN_MS / 1000} s more to end, and is killed after ${killMs / 1000} s`,
        remedy: "set drainMs in the manifest only, render again, and restart it",
      }
}

function size(bytes: number): string {
  return bytes < 1024 ** 3 ? `${Math.round(bytes / 1024 ** 2)} MiB` : `${(bytes / 1024 ** 3).toFixed(1)} GiB`
}
