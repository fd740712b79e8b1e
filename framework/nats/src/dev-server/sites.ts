import { openConnection } from "../connection/connection.ts"
import { findFreePorts } from "./free-ports.ts"
import { type Cluster, type ServerOptions, startServer } from "./server.ts"
import { TcpRelay } from "./tcp-relay.ts"
import { readStreamInfo } from "../log/stream.ts"
import { DEVELOPMENT_SERVER_NAME } from "./development.ts"

/**
 * A local NATS cluster with one server per simulated site. The network between the sites can be partitioned.
 */
export interface SiteCluster extends Cluster {
  /** Partitions every site from all the others. */
  cut(): void
  /** Heals the partition. The sites reconnect within about two seconds. */
  join(): void
}

/**
 * Starts a {@link SiteCluster} on loopback, for development and for testing how sites behave while
 * partitioned.
 */
export async function startSiteCluster(
  options: ServerOptions & { readonly sites?: number } = {},
): Promise<SiteCluster> {
  const stack = new AsyncDisposableStack()
  try {
    const ports = await findFreePorts(options.sites ?? 3)
    // One relay in front of each server's cluster port.
    const relays = await Promise.all(ports.map((port) => TcpRelay.start(`nats://127.0.0.1:${port}`)))
    for (const relay of relays) stack.use(relay)
    const starting = relays.map((own, site) => {
      const routes = relays.filter((relay) => relay !== own).map(({ url }) => `"${url}"`)
      // Advertise the relay's address, so that routes discovered by gossip also go through the relays.
      const listening = `host: "127.0.0.1", port: ${ports[site]}, cluster_advertise: "${new URL(own.url).host}"`
      const config = `server_name: site${site}\ncluster { name: ${DEVELOPMENT_SERVER_NAME}, ${listening}, routes: [${routes.join(", ")}] }`
      return startServer({ ...options, config: `${config}\n${options.config ?? ""}` })
    })
    const servers = await Promise.all(starting)
    for (const server of servers) stack.use(server)
    await Promise.all(servers.map(({ url }) => waitForElection(url)))
    const stop = (): Promise<void> => stack.disposeAsync()
    return {
      servers,
      urls: servers.map(({ url }) => url),
      cut: () => relays.forEach((relay) => relay.cut()),
      join: () => relays.forEach((relay) => relay.restore()),
      stop,
      [Symbol.asyncDispose]: stop,
    }
  } catch (cause) {
    await stack.disposeAsync()
    throw cause
  }
}

/**
 * Resolves once the server knows the JetStream leader. On a busy machine this can take several elections of a
 * few seconds each.
 */
async function waitForElection(servers: string): Promise<void> {
  await using connection = await openConnection({ servers, name: "lockstep-sites" }, undefined, "messages")
  for (let attempt = 1; ; attempt++)
    try {
      await readStreamInfo(connection, "any")
      return
    } catch (cause) {
      if (attempt === ELECTIONS_MAX) throw cause
    }
}

const ELECTIONS_MAX = 4
