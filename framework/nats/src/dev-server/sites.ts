import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { openConnection } from "../connection/connection.ts"
import { freePorts } from "./free-ports.ts"
import { type Cluster, type ServerOptions, startServer } from "./server.ts"
import { streamInfo } from "../log/stream.ts"

/** A cluster of servers at several sites, one at each, and a network between the sites that can be cut. */
export interface Sites extends Cluster {
  /** From here on no site hears of another. */
  cut(): void
  /** The sites find each other again, within two seconds or so. */
  join(): void
}

/** Starts them on loopback: for development, and for tests of what goes on at each site while it is alone. */
export async function startSites(options: ServerOptions & { readonly sites?: number } = {}): Promise<Sites> {
  const stack = new AsyncDisposableStack()
  try {
    const ports = await freePorts(options.sites ?? 3)
    const cables = await Promise.all(ports.map((port) => Cable.to(port)))
    for (const cable of cables) stack.use(cable)
    const starting = cables.map((own, site) => {
      const routes = cables.filter((cable) => cable !== own).map(({ address }) => `"nats://${address}"`)
      // servers tell each other where the others are: over the cables, too
      const listening = `host: "127.0.0.1", port: ${ports[site]}, cluster_advertise: "${own.address}"`
      const config = `server_name: site${site}\ncluster { name: lockstep, ${listening}, routes: [${routes.join(", ")}] }`
      return startServer({ ...options, config: `${config}\n${options.config ?? ""}` })
    })
    const servers = await Promise.all(starting)
    for (const server of servers) stack.use(server)
    await Promise.all(servers.map(({ url }) => elected(url)))
    const stop = (): Promise<void> => stack.disposeAsync()
    return {
      servers,
      urls: servers.map(({ url }) => url),
      cut: () => cables.forEach((cable) => cable.cut()),
      join: () => cables.forEach((cable) => cable.mend()),
      stop,
      [Symbol.asyncDispose]: stop,
    }
  } catch (cause) {
    await stack.disposeAsync()
    throw cause
  }
}

/** Resolves when this server knows who leads JetStream: on a busy machine an election may fail some times, and each takes seconds. */
async function elected(servers: string): Promise<void> {
  await using connection = await openConnection({ servers, name: "lockstep-sites" }, undefined, "messages")
  for (let attempt = 1; ; attempt++)
    try {
      await streamInfo(connection, "any")
      return
    } catch (cause) {
      if (attempt === ELECTIONS_MAX) throw cause
    }
}

const ELECTIONS_MAX = 4

/** The way to one server for the others. */
class Cable implements AsyncDisposable {
  readonly #sockets = new Set<Socket>()
  #isCut = false
  readonly #entrance = createServer({ noDelay: true }, (near) => {
    if (this.#isCut) return near.destroy()
    const far = connect({ host: "127.0.0.1", port: this.#port, noDelay: true })
    this.#carry(near, far)
    this.#carry(far, near)
  })
  readonly #port: number

  private constructor(port: number) {
    this.#port = port
  }

  static async to(port: number): Promise<Cable> {
    const cable = new Cable(port)
    await new Promise<void>((resolve) => cable.#entrance.listen(0, "127.0.0.1", resolve))
    return cable
  }

  get address(): string {
    return `127.0.0.1:${(this.#entrance.address() as AddressInfo).port}` // it listens on TCP
  }

  cut(): void {
    this.#isCut = true
    for (const socket of this.#sockets) socket.destroy()
  }

  mend(): void {
    this.#isCut = false
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.cut()
    await new Promise((resolve) => this.#entrance.close(resolve))
  }

  #carry(from: Socket, to: Socket): void {
    this.#sockets.add(from)
    from.pipe(to)
    from.on("error", () => undefined) // it closes, too
    from.on("close", () => {
      this.#sockets.delete(from)
      to.destroy()
    })
  }
}
