import { isIPv6 } from "node:net"
import { join, resolve } from "node:path"
import type * as z from "zod"
import type { ManifestSchema } from "./schema.ts"

type Written = z.output<typeof ManifestSchema>

/**
 * A parsed deployment manifest (`lockstep.yaml`). Paths are kept as written, and are relative to `folder`.
 */
export type Manifest = Omit<Written, "replicas"> & {
  /** One entry for each worker. */
  readonly replicas: ReadonlyArray<ManifestReplica>
  /** The groups whose mode has no placement. Known only if the manifest comes from `loadProject`. */
  readonly unplacedGroups?: ReadonlyArray<string>
  readonly folder: string
  /** The project's default group, in a manifest that is narrowed to one group. */
  readonly defaultGroup?: string
  /** Returns `file:line:column` of the value at `path`, or of its nearest ancestor that exists. */
  readonly placeOf: (...path: ReadonlyArray<PropertyKey>) => string
}

export type ManifestServer = Manifest["log"]["servers"][number]
export type ManifestReplica = Written["replicas"][number] & {
  /** The name of the replica whose `workers` added this one. Undefined for that replica itself. */
  readonly firstWorker?: string
}

/**
 * Returns the names of the manifest's groups, the default group first. The list includes the groups of the
 * classes only if the manifest comes from `loadProject`.
 */
export function groupNamesOf({ group, groups }: Manifest): ReadonlyArray<string> {
  return [...new Set([group, ...Object.keys(groups)])]
}

/**
 * Returns a manifest that describes only the group `name`, with that group's partitions and replicas. Workers of one
 * host never share a roster, so a group without placement has only the first workers.
 */
export function manifestOfGroup(manifest: Manifest, name: string): Manifest {
  const own = Object.hasOwn(manifest.groups, name) ? manifest.groups[name] : undefined
  const voters = manifest.unplacedGroups?.includes(name) ? undefined : (own?.voters ?? manifest.voters)
  const pool = manifest.replicas.filter(
    ({ firstWorker }) => voters !== undefined || firstWorker === undefined,
  )
  return {
    ...manifest,
    group: name,
    defaultGroup: manifest.defaultGroup ?? manifest.group,
    groups: {},
    partitions: own?.partitions ?? manifest.partitions,
    voters,
    tags: own?.tags ?? manifest.tags,
    messaging:
      own?.messaging === undefined ? manifest.messaging : { ...manifest.messaging, ...own.messaging },
    replicas: pool.filter((replica) => own?.replicas?.includes(replica.firstWorker ?? replica.name) ?? true),
    placeOf: (...path) =>
      own !== undefined && path.length === 1 && String(path[0]) in own
        ? manifest.placeOf("groups", name, ...path)
        : manifest.placeOf(...path),
  }
}

/** Whether any of the manifest's groups has `voters`. */
export function hasPlacedGroup(manifest: Manifest): boolean {
  return groupNamesOf(manifest).some((name) => manifestOfGroup(manifest, name).voters !== undefined)
}

/** The owner of a key or certificate. Also the base name of its files. */
export type KeyHolder = "operator" | `replica-${string}` | `caller-${string}` | `server-${string}`

/** Returns the path of a holder's secret key (`key`), public nkeys (`pub`) or server certificate (`pem`). */
export function keyFilePathOf(
  { folder, keys }: Manifest,
  holder: KeyHolder,
  kind: "key" | "pub" | "pem",
): string {
  return join(resolve(folder, keys), `${holder}.${kind}`)
}

/** Returns the path of the CA certificate, or undefined if the manifest does not use TLS. */
export function caCertificatePath({ folder, tls }: Manifest): string | undefined {
  return tls && resolve(folder, tls.ca)
}

export function natsServerUrlOf({ host, port }: Pick<ManifestServer, "host" | "port">): string {
  return `nats://${isIPv6(host) ? `[${host}]` : host}:${port}`
}

type Located = Pick<ManifestServer, "host" | "zone">

export function zoneOf({ zone, host }: Located): string {
  return zone ?? host
}

/** Returns the number of a log's copies in its fullest zone, if they are spread as evenly as the servers allow. */
export function copiesPerZoneMaxOf(servers: ReadonlyArray<Located>, copies: number): number {
  // the zones take turns, so a zone's nth server is used in round n
  const rounds = [...Map.groupBy(servers, zoneOf).values()].flatMap((zone) => zone.map((_, i) => i + 1))
  return rounds.toSorted((a, b) => a - b)[copies - 1] ?? copies
}

/** Whether one zone holds more of a log's copies than the servers make necessary. */
export function isCrowded(servers: ReadonlyArray<ManifestServer>, holders: ReadonlyArray<string>): boolean {
  const zones = Map.groupBy(
    servers.filter(({ name }) => holders.includes(name)),
    zoneOf,
  )
  return [...zones.values()].some(({ length }) => length > copiesPerZoneMaxOf(servers, holders.length))
}

export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host)
}
