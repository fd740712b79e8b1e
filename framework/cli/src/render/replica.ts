import { dirname } from "node:path"
import { loginEnvironmentOf, loginOf } from "../keys/login.ts"
import { acceptedRisksOf } from "../manifest/existing-cluster.ts"
import {
  groupNamesOf,
  type Manifest,
  manifestOfGroup,
  type ManifestServer,
  natsServerUrlOf,
  zoneOf,
} from "../manifest/manifest.ts"
import { hasWorkers } from "../manifest/workers.ts"
import { buildVariablesOf } from "../manifest/variables.ts"

/**
 * Extra shutdown time that a replica may need after its running calls have finished. The replica uses this
 * time to hand over its role to another replica and to export telemetry.
 */
const AFTER_DRAIN_MS = 20_000

/** Returns how long a supervisor waits between SIGTERM and SIGKILL. */
export function gracePeriodSeconds({ drainMs }: Manifest): number {
  return Math.ceil((drainMs + AFTER_DRAIN_MS) / 1000)
}

/**
 * Returns a replica's environment variables, which are common to all render targets. None of them is secret.
 */
export function replicaEnvironment(
  manifest: Manifest,
  own: Readonly<Record<"name" | "module" | "data" | "key" | "ca", string>>,
): Record<string, string> {
  const { group, telemetry, drainMs, watchdogCpuMsMax, backups } = manifest
  const accepted = [...acceptedRisksOf(manifest), manifest.env?.["LOCKSTEP_ACCEPT"] ?? []].flat()
  const inBuild = Object.keys(buildVariablesOf(manifest))
  return {
    ...classEnvironment(manifest, dirname(own.key)),
    ...(inBuild.length > 0 && { LOCKSTEP_BUILD_ENV: inBuild.join() }),
    NODE_ENV: "production",
    LOCKSTEP_SERVERS: nearestFirst(manifest, own.name).map(natsServerUrlOf).join(","),
    LOCKSTEP_GROUP: group,
    ...groupsVariableOf(manifest, own.name),
    LOCKSTEP_REPLICA: own.name,
    LOCKSTEP_MODULE: own.module,
    LOCKSTEP_DATA_DIR: own.data,
    ...loginEnvironmentOf(loginOf(manifest, `replica-${own.name}`, own)),
    // Make glibc return large buffers as soon as they are freed, because the memory limit counts what it keeps.
    ...(manifest.memory !== undefined && { MALLOC_MMAP_THRESHOLD_: "131072" }),
    LOCKSTEP_DRAIN_MS: String(drainMs),
    ...(watchdogCpuMsMax !== undefined && { LOCKSTEP_WATCHDOG_CPU_MS_MAX: String(watchdogCpuMsMax) }),
    LOCKSTEP_STANDBY: "true", // the replica may start before it is in the roster, and votes once it is added
    ...(accepted.length > 0 && { LOCKSTEP_ACCEPT: accepted.join(",") }),
    ...(backups && { LOCKSTEP_BACKUP_EVERY_MS: String(backups.every) }),
    ...(telemetry !== undefined && { OTEL_EXPORTER_OTLP_ENDPOINT: telemetry }),
  }
}

/** Returns the variable with which the workers among one machine's `replicas` divide its memory. */
export function memoryEnvironment(replicas: Manifest["replicas"]): Record<string, string> {
  return hasWorkers({ replicas }) ? { LOCKSTEP_WORKERS: String(replicas.length) } : {}
}

/** Returns the manifest's `env`, and the variables that name the files of its secrets. */
export function classEnvironment({ env, secrets = [] }: Manifest, folder: string): Record<string, string> {
  return {
    ...env,
    ...(secrets.length > 0 && { LOCKSTEP_SECRETS: secrets.join(), LOCKSTEP_SECRETS_DIR: folder }),
  }
}

/** Lists the replica's groups, unless it belongs to all. So does any name that the manifest does not list. */
function groupsVariableOf(manifest: Manifest, name: string): Record<string, string> {
  const isListed = ({ replicas }: Manifest): boolean => replicas.some((one) => one.name === name)
  const all = groupNamesOf(manifest)
  const own = all.filter((group) => isListed(manifestOfGroup(manifest, group)))
  return isListed(manifest) && own.length < all.length ? { LOCKSTEP_GROUPS: own.join(",") } : {}
}

/**
 * Returns the NATS servers in the order in which the replica `name` should try them. Servers on the replica's
 * host come first, then servers in the replica's zone, then the rest. The order of equally near servers
 * varies from replica to replica, to spread the connections over the servers.
 */
function nearestFirst({ log: { servers }, replicas }: Manifest, name: string): ReadonlyArray<ManifestServer> {
  const replica = replicas.find((one) => one.name === name)
  if (replica === undefined) return servers
  const start = replicas.indexOf(replica) % servers.length
  const distance = (server: ManifestServer): number =>
    Number(server.host !== replica.host) + 2 * Number(zoneOf(server) !== zoneOf(replica))
  return [...servers.slice(start), ...servers.slice(0, start)].toSorted((a, b) => distance(a) - distance(b))
}
