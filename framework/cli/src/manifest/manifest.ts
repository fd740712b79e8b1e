import { isIPv6 } from "node:net"
import { join, resolve } from "node:path"
import type * as z from "zod"
import type { ManifestSchema } from "./schema.ts"

/** What runs. Its paths are as they were written: they lead from `folder`. */
export type Manifest = z.output<typeof ManifestSchema> & {
  readonly folder: string
  /** `file:line:column` of what stands at this path, or of the nearest thing around it. */
  readonly placeOf: (...path: ReadonlyArray<PropertyKey>) => string
}

export type Server = Manifest["log"]["servers"][number]
export type Replica = Manifest["replicas"][number]

/** Who has a key, or a certificate. */
export type Holder = "operator" | `replica-${string}` | `caller-${string}` | `server-${string}`

/** `key`: secret. `pub`: the public half of an nkey. `pem`: a server's certificate. */
export function keyFile({ folder, keys }: Manifest, holder: Holder, kind: "key" | "pub" | "pem"): string {
  return join(resolve(folder, keys), `${holder}.${kind}`)
}

/** Undefined without TLS. */
export function authorityFile({ folder, tls }: Manifest): string | undefined {
  return tls && resolve(folder, tls.ca)
}

export function urlOf({ host, port }: Pick<Server, "host" | "port">): string {
  return `nats://${isIPv6(host) ? `[${host}]` : host}:${port}`
}

export function zoneOf({ zone, host }: Server | Replica): string {
  return zone ?? host
}

export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host)
}
