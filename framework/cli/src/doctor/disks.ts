import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { formatBytes } from "@lockstep/operator/text"
import { managesServers } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { type DoctorFinding } from "./finding.ts"
import type { ServerReport } from "./servers.ts"

const FREE_BYTES_MIN = 256 * 1024 ** 2
const LOG_USED_MAX = 0.75
/** A file system is smaller than its volume, because its own structures take some of the space. */
const FILE_SYSTEM_FRACTION_MIN = 0.85

/** Compares each server's storage with the logs of `partitions` partitions, at their largest. */
export function* checkServerStorage(
  manifest: Manifest,
  partitions: number,
  servers: ReadonlyArray<ServerReport>,
): Generator<DoctorFinding> {
  // an existing cluster reserves the logs' space, on servers of its own choice
  if (!managesServers(manifest)) return
  const { copies, maxBytes, servers: listed } = manifest.log
  const bound = Math.ceil((partitions * copies) / listed.length) * maxBytes
  for (const { name, storeBytesMax } of servers)
    if (storeBytesMax < bound)
      yield {
        found: `server ${name} has a storage limit of ${formatBytes(storeBytesMax)}, but the logs on that server may grow to ${formatBytes(bound)}`,
        remedy: manifest.kubernetes
          ? enlargementOf(manifest)
          : `${enlargementOf(manifest)}, then restart the server, which measures its disk when it starts`,
      }
}

/** Examines the file systems that hold the replicas' data. */
export function* checkReplicaVolumes(
  manifest: Manifest,
  surveys: ReadonlyArray<GroupStatusSnapshot>,
): Generator<DoctorFinding> {
  const disks = new Map(
    surveys.flatMap(({ replicas }) => replicas.map(({ replica, disk }) => [replica, disk])),
  )
  const logs = surveys.flatMap((survey) => survey.logs)
  const isCoLocated = managesServers(manifest) && manifest.kubernetes === undefined
  const remedy = enlargementOf(manifest)
  for (const [replica, disk] of disks) {
    if (disk === undefined) continue
    // servers do not report free disk space, but a replica on the same host has its data folder next to theirs
    const host = manifest.replicas.find(({ name }) => name === replica)?.host
    const beside = manifest.log.servers.filter((server) => isCoLocated && server.host === host)
    const needed = logs
      .flatMap(({ copies, bytes, bytesMax }) =>
        copies.filter(({ server }) => beside.some(({ name }) => name === server)).map(() => bytesMax - bytes),
      )
      .reduce((sum, bytes) => sum + bytes, FREE_BYTES_MIN)
    if (disk.freeBytes < needed)
      yield {
        found: `the disk of replica ${replica} has ${formatBytes(disk.freeBytes)} free, but needs ${formatBytes(needed)} free so that checkpoints and logs can grow`,
        remedy,
      }
    const requested = manifest.kubernetes?.storage ?? 0
    if (disk.totalBytes < FILE_SYSTEM_FRACTION_MIN * requested)
      yield {
        found: `the volume of replica ${replica} holds ${formatBytes(disk.totalBytes)}, but kubernetes.storage is ${formatBytes(requested)}`,
        remedy,
      }
  }
}

export function* checkLogSpace({ logs }: GroupStatusSnapshot): Generator<DoctorFinding> {
  for (const { partition, bytes, bytesMax } of logs)
    if (bytes > LOG_USED_MAX * bytesMax)
      yield {
        found: `the log of partition ${partition} uses ${formatBytes(bytes)} of ${formatBytes(bytesMax)}; calls will be rejected when it is full`,
        remedy:
          'raise log.maxBytes, run `lockstep apply`, and find out why the log is not being truncated (docs/operating/troubleshooting.md, "A log that fills up")',
      }
}

function enlargementOf({ kubernetes }: Manifest): string {
  return kubernetes === undefined
    ? "enlarge the disk or free some space"
    : "to enlarge the volumes, run lockstep render and sh deploy/kubernetes/lockstep.sh install (docs/operating/kubernetes.md)"
}
