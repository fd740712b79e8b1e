import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { openConnection } from "../connection/connection.ts"
import { findFreePorts } from "./free-ports.ts"
import { type Cluster, type ServerOptions, startServer } from "./server.ts"
import { readStreamInfo } from "../log/stream.ts"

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
    const proxies = await Promise.all(ports.map((port) => RouteProxy.to(port)))
    for (const proxy of proxies) stack.use(proxy)
    const starting = proxies.map((own, site) => {
      const routes = proxies.filter((proxy) => proxy !== own).map(({ address }) => `"nats://${address}"`)
      // Advertise the proxy's address, so that routes discovered by gossip also go through the proxies.
      const listening = `host: "127.0.0.1", port: ${ports[site]}, cluster_advertise: "${own.address}"`
      const config = `server_name: site${site}\ncluster { name: lockstep, ${listening}, routes: [${routes.join(", ")}] }`
      return startServer({ ...options, config: `${config}\n${options.config ?? ""}` })
    })
    const servers = await Promise.all(starting)
    for (const server of servers) stack.use(server)
    await Promise.all(servers.map(({ url }) => waitForElection(url)))
    const stop = (): Promise<void> => stack.disposeAsync()
    return {
      servers,
      urls: servers.map(({ url }) => url),
      cut: () => proxies.forEach((proxy) => proxy.cut()),
      join: () => proxies.forEach((proxy) => proxy.restore()),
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

/** A TCP proxy in front of one server's cluster port. Cutting it blocks routes from the other servers. */
class RouteProxy implements AsyncDisposable {
  readonly #sockets = new Set<Socket>()
  #isCut = false
  readonly #listener = createServer({ noDelay: true }, (near) => {
    if (this.#isCut) return near.destroy()
    const far = connect({ host: "127.0.0.1", port: this.#port, noDelay: true })
    this.#forward(near, far)
    this.#forward(far, near)
  })
  readonly #port: number

  private constructor(port: number) {
    this.#port = port
  }

  static async to(port: number): Promise<RouteProxy> {
    const proxy = new RouteProxy(port)
    await new Promise<void>((resolve) => proxy.#listener.listen(0, "127.0.0.1", resolve))
    return proxy
  }

  get address(): string {
    return `127.0.0.1:${(this.#listener.address() as AddressInfo).port}` // a TCP listener
  }

  cut(): void {
    this.#isCut = true
    for (const socket of this.#sockets) socket.destroy()
  }

  restore(): void {
    this.#isCut = false
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.cut()
    await new Promise((resolve) => this.#listener.close(resolve))
  }

  #forward(from: Socket, to: Socket): void {
    this.#sockets.add(from)
    from.pipe(to)
    from.on("error", () => undefined) // "close" follows and cleans up
    from.on("close", () => {
      this.#sockets.delete(from)
      to.destroy()
    })
  }
}
