import { isIPv6 } from "node:net"
import { join, resolve } from "node:path"
import type * as z from "zod"
import type { ManifestSchema } from "./schema.ts"

/**
 * A parsed deployment manifest (`lockstep.yaml`). Paths are kept as written, and are relative to `folder`.
 */
export type Manifest = z.output<typeof ManifestSchema> & {
  readonly folder: string
  /** The project's default group, in a manifest that is narrowed to one group. */
  readonly defaultGroup?: string
  /** Returns `file:line:column` of the value at `path`, or of its nearest ancestor that exists. */
  readonly placeOf: (...path: ReadonlyArray<PropertyKey>) => string
}

export type ManifestServer = Manifest["log"]["servers"][number]
export type ManifestReplica = Manifest["replicas"][number]

/**
 * Returns the names of the manifest's groups, the default group first. The list includes the groups of the
 * classes only if the manifest comes from `loadProject`.
 */
export function groupNamesOf({ group, groups }: Manifest): ReadonlyArray<string> {
  return [...new Set([group, ...Object.keys(groups)])]
}

/** Returns a manifest that describes only the group `name`, with that group's partitions and replicas. */
export function manifestOfGroup(manifest: Manifest, name: string): Manifest {
  const own = Object.hasOwn(manifest.groups, name) ? manifest.groups[name] : undefined
  return {
    ...manifest,
    group: name,
    defaultGroup: manifest.defaultGroup ?? manifest.group,
    groups: {},
    partitions: own?.partitions ?? manifest.partitions,
    voters: own?.voters ?? manifest.voters,
    tags: own?.tags ?? manifest.tags,
    messaging:
      own?.messaging === undefined ? manifest.messaging : { ...manifest.messaging, ...own.messaging },
    replicas: manifest.replicas.filter((replica) => own?.replicas?.includes(replica.name) ?? true),
    placeOf: (...path) =>
      own !== undefined && path.length === 1 && String(path[0]) in own
        ? manifest.placeOf("groups", name, ...path)
        : manifest.placeOf(...path),
  }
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

export function zoneOf({ zone, host }: ManifestServer | ManifestReplica): string {
  return zone ?? host
}

export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host)
}
