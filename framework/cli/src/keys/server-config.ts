import { isLoopback, type Manifest, type ManifestServer, natsServerUrlOf } from "../manifest/manifest.ts"
import { natsAccountsOf } from "./permissions.ts"
import {
  needsRoutePassword,
  routeLoginSettingsOf,
  routeUrlsOf,
  verifiesRouteCertificates,
} from "./route-login.ts"
import type { KeyFile } from "./files.ts"

/** File paths on a NATS server's host. Without TLS only `store` is needed. */
export interface ServerPaths {
  readonly store: string
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

/**
 * Returns a nats-server configuration without secrets. It is JSON, unless it includes {@link routeLoginFiles} from its
 * own folder. Throws a `Failure` if a public key is missing.
 */
export function serverConfig(manifest: Manifest, server: ManifestServer, paths: ServerPaths): string {
  const { servers } = manifest.log
  const tls = manifest.tls && { ca_file: paths.ca, cert_file: paths.cert, key_file: paths.key, timeout: 5 }
  const host = isLoopback(server.host) ? server.host : "0.0.0.0"
  // advertise the host name that is in the server's certificate
  const address = (port: number): string =>
    natsServerUrlOf({ host: server.host, port }).replace("nats://", "")
  const cluster = {
    name: "lockstep",
    host,
    port: server.routePort,
    advertise: address(server.routePort),
    ...(needsRoutePassword(manifest)
      ? { include: routeLoginNameOf(server) }
      : { routes: routeUrlsOf(manifest) }),
    tls: tls && { ...tls, verify_cert_and_check_known_urls: verifiesRouteCertificates(manifest) },
  }
  const config = {
    server_name: server.name,
    server_tags: [server.name], // a move of a log can name its target only by a tag
    host,
    port: server.port,
    client_advertise: address(server.port),
    tls,
    jetstream: { store_dir: paths.store, sync_interval: "always" },
    ...(servers.length > 1 && { cluster }),
    max_payload: 1024 ** 2,
    write_timeout: "retry",
    ...natsAccountsOf(manifest),
  }
  return `${JSON.stringify(config, undefined, 2).replace('"include":', "include")}\n`
}

/** Returns the secret file with which a server logs in to the others, unless its certificate does that. */
export function routeLoginFiles(manifest: Manifest, server: ManifestServer): ReadonlyArray<KeyFile> {
  return needsRoutePassword(manifest)
    ? [{ path: routeLoginNameOf(server), text: routeLoginSettingsOf(manifest) }]
    : []
}

function routeLoginNameOf({ name }: ManifestServer): string {
  return `server-${name}.password`
}
