import type { AcceptedRisk } from "@lockstep/nats"
import { isLoopback, type Manifest } from "./manifest.ts"

/**
 * Whether Lockstep configures and runs the servers. If not, `log.servers` only lists addresses: the names
 * need not be the servers' own, and the cluster may have more servers.
 */
export function managesServers({ existingCluster }: Manifest): boolean {
  return existingCluster === undefined
}

/** Returns the unsafe settings that the manifest accepts. */
export function acceptedRisksOf({ log, existingCluster }: Manifest): ReadonlyArray<AcceptedRisk> {
  // validation has already rejected a single copy if a class needs more
  return [...(log.copies === 1 ? (["single-copy-log"] as const) : []), ...(existingCluster?.accept ?? [])]
}

/** Returns how connections to the servers use TLS. With `off`, a server may still require it. */
export function tlsModeOf({ existingCluster, tls, log }: Manifest): "on" | "off" | "handshake-first" {
  const isNeeded =
    tls !== undefined ||
    usesClientCertificates({ existingCluster }) ||
    log.servers.some(({ host }) => !isLoopback(host))
  return existingCluster?.tls ?? (isNeeded ? "on" : "off")
}

export function usesClientCertificates({ existingCluster }: Pick<Manifest, "existingCluster">): boolean {
  return existingCluster?.clientCertificates === "required" || existingCluster?.login === "certificate"
}

/** Yields an error message for each setting that contradicts the choice of who runs the servers. */
export function* findClusterInconsistencies(manifest: Manifest): Generator<string> {
  const { existingCluster, guests, log, tls, placeOf } = manifest
  if (existingCluster === undefined) {
    const { copies, servers } = log
    if (copies > servers.length)
      yield `${placeOf("log", "copies")}: ${copies} copies need ${copies} servers, but the manifest lists ${servers.length}`
    const open = servers.findIndex(({ host }) => !isLoopback(host))
    if (tls === undefined && open >= 0)
      yield `${placeOf("log", "servers", open, "host")}: a server on a non-loopback address needs TLS: add tls: { ca: ca.pem }`
    return
  }
  if (guests.length > 0)
    yield `${placeOf("guests")}: only the manifest that renders the servers can list guests, but this one sets existingCluster`
  if (existingCluster.tls === "off" && (tls !== undefined || usesClientCertificates(manifest)))
    yield `${placeOf("existingCluster", "tls")}: TLS is off, but the manifest uses ${tls === undefined ? "client certificates" : "tls.ca"}`
}
