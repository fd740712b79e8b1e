import {
  type Connection,
  isSupportedServerVersion,
  isUsableServerVersion,
  SERVER_VERSION_MIN,
} from "@lockstep/nats"
import { pollServers } from "@lockstep/operator/readers"
import { until } from "@lockstep/runtime"
import { describeMember, type MemberDifference, NO_LEADER } from "../deployment/cluster-members.ts"
import { type ListedKey, parseKeyList } from "../keys/key-list.ts"
import { acceptedRisksOf, managesServers } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { DoctorFinding, DoctorObservation, DoctorWarning } from "./finding.ts"

/** A server or replica counts as silent after this long. A healthy one on a busy machine may take seconds. */
export const REPLY_TIMEOUT_MS = 8000
/** How long to collect replies from an existing cluster, whose servers the manifest does not name. */
const UNNAMED_SERVERS_WAIT_MS = 2000

export const RELOAD_REMEDY =
  'run lockstep render, install the files, and reload the servers (docs/operating/security.md, "Reload the servers")'

/** The version and JetStream settings that a NATS server reports. */
export interface ServerReport {
  readonly name: string
  readonly version: string
  /** True if the server runs, but has turned JetStream off. Its settings are then unknown. */
  readonly isDisabled?: boolean
  readonly syncsAlways: boolean
  /**
   * Storage limit for all streams on the server. On Kubernetes it is the volume's capacity. Elsewhere it is 75%
   * of the space that the server found on its disk when it started.
   */
  readonly storeBytesMax: number
  /**
   * How far the server's clock is at least ahead of this machine's clock, in milliseconds. Negative if the
   * server's clock is behind. The real difference may be larger in magnitude.
   */
  readonly clockAheadMs: number
  /** The keys in the configuration that the server has loaded. Undefined if it does not list them. */
  readonly keys?: ReadonlyArray<ListedKey> | undefined
}

export async function requestServerReports(
  connection: Connection,
  manifest: Manifest,
): Promise<ReadonlyArray<ServerReport>> {
  const reports = new Map<string, ServerReport>()
  const [requestedAtMs, isManaged] = [Date.now(), managesServers(manifest)]
  using _ = pollServers(connection, "settings", ({ server, data: { config, disabled } }) => {
    const { name, ver: version, time, cluster, metadata } = server
    // servers of other clusters also reply, but never hold these logs
    if (reports.has(name) || (!isManaged && cluster !== connection.nats.info?.cluster)) return
    reports.set(name, {
      name,
      version,
      isDisabled: disabled,
      syncsAlways: config.sync_always,
      storeBytesMax: config.max_storage,
      clockAheadMs: Math.max(0, time - Date.now()) + Math.min(0, time - requestedAtMs),
      keys: parseKeyList(metadata),
    })
  })
  await until(() => isManaged && manifest.log.servers.every(({ name }) => reports.has(name)), {
    timeoutMs: isManaged ? REPLY_TIMEOUT_MS : UNNAMED_SERVERS_WAIT_MS,
  })
  return [...reports.values()]
}

export function* checkServersReplied(
  manifest: Manifest,
  reports: ReadonlyArray<ServerReport>,
): Generator<DoctorFinding> {
  // on an existing cluster, a server that matters is missed as a copy of the log
  for (const { name, host } of managesServers(manifest) ? manifest.log.servers : []) {
    const report = reports.find((one) => one.name === name)
    if (report === undefined)
      yield {
        found: `server ${name} does not respond`,
        remedy: `start the NATS server on ${host}, and make sure the other servers can reach that server's routePort. If it runs, check whether its disk is slow or hangs`,
      }
    else if (report.isDisabled === true)
      yield {
        found: `server ${name} runs, but has turned JetStream off, as it does when its disk is full`,
        remedy: `free space on ${host}, then reload or restart the server; keep its data directory`,
      }
  }
}

export function* checkClusterMembers(difference: MemberDifference | undefined): Generator<DoctorFinding> {
  if (difference === undefined)
    return yield {
      found: NO_LEADER,
      remedy: `start the stopped servers, also any that lockstep apply has not yet removed. ${FULL_DISK_REMEDY}`,
    }
  for (const member of difference.unlisted)
    yield {
      found: `${describeMember(member)} is not in the manifest, but still counts in the cluster's quorum`,
      remedy: "run lockstep apply, which removes it, or list it in the manifest again",
    }
  for (const name of difference.missing)
    yield {
      found: `server ${name} has not joined the cluster`,
      remedy: `${RELOAD_REMEDY}. A server that was removed can join again after five minutes`,
    }
}

/** A server that has failed to write stays up, and does not try again. */
export const FULL_DISK_REMEDY = "If a server's disk has been full, free space and restart that server"

export const SERVER_UPGRADE_REMEDY = `install nats-server ${SERVER_VERSION_MIN} or newer, one server at a time`

export function* checkServerVersions(
  manifest: Manifest,
  servers: ReadonlyArray<ServerReport>,
): Generator<DoctorFinding | DoctorWarning> {
  const isAccepted = acceptedRisksOf(manifest).includes("old-server")
  for (const { name, version } of servers) {
    if (isSupportedServerVersion(version)) continue
    const found = `server ${name} runs nats-server ${version}, a version that can lose JetStream streams and their data`
    yield {
      found,
      remedy: SERVER_UPGRADE_REMEDY,
      ...(isAccepted && isUsableServerVersion(version) && { isWarning: true }),
    }
  }
}

export function* checkFsync(
  manifest: Manifest,
  servers: ReadonlyArray<ServerReport>,
): Generator<DoctorObservation> {
  if (acceptedRisksOf(manifest).includes("sync-interval"))
    return yield { unexamined: "the manifest accepts the risk sync-interval" }
  const remedy = managesServers(manifest)
    ? "restart the server with jetstream { sync_interval: always }, as in the configuration from `lockstep render`"
    : "ask the cluster's administrator to set jetstream { sync_interval: always }"
  for (const { name, syncsAlways } of servers)
    if (!syncsAlways)
      yield { found: `server ${name} acknowledges entries before syncing them to disk`, remedy }
}
