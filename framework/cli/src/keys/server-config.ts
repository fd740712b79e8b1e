import { isIP } from "node:net"
import { isLoopback, type Manifest, type ManifestServer, natsServerUrlOf } from "../manifest/manifest.ts"
import { natsAccountsOf } from "./permissions.ts"

/** File paths on a NATS server's host. Without TLS only `store` is needed. */
export interface ServerPaths {
  readonly store: string
  readonly ca?: string | undefined
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

/**
 * Returns a nats-server configuration as JSON. It contains no secrets. Throws a `Failure` if a public key is
 * missing.
 */
export function serverConfig(manifest: Manifest, server: ManifestServer, paths: ServerPaths): string {
  const { servers } = manifest.log
  const tls = manifest.tls && { ca_file: paths.ca, cert_file: paths.cert, key_file: paths.key, timeout: 5 }
  const host = isLoopback(server.host) ? server.host : "0.0.0.0"
  // advertise the host name that is in the server's certificate
  const address = (port: number): string =>
    natsServerUrlOf({ host: server.host, port }).replace("nats://", "")
  // routes always require a certificate, but nats-server can verify the peer's identity only by DNS name
  const areNamed = servers.every((one) => isIP(one.host) === 0)
  const cluster = {
    name: "lockstep",
    host,
    port: server.routePort,
    advertise: address(server.routePort),
    routes: servers.map((one) => natsServerUrlOf({ host: one.host, port: one.routePort })),
    tls: tls && { ...tls, verify_cert_and_check_known_urls: areNamed },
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
  return `${JSON.stringify(config, undefined, 2)}\n`
}
