import { once } from "node:events"
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net"

/**
 * A TCP relay on loopback that forwards connections to a nats-server. Connect a replica or client through
 * the relay, then cut the relay to simulate a network partition. Dispose of it to stop listening.
 *
 * @example
 * ```ts
 * import { startServer, TcpRelay } from "lockstep/develop"
 *
 * await using server = await startServer()
 * await using relay = await TcpRelay.start(server.url)
 * console.log(relay.url) // pass this as `servers` to the replica or client to be cut off
 * relay.cut()
 * relay.restore()
 * ```
 */
export class TcpRelay implements AsyncDisposable {
  readonly #listener: Server
  readonly #sockets = new Set<Socket>()
  #isCut = false

  private constructor(target: URL) {
    const host = target.hostname.replace(/^\[(.*)\]$/, "$1") // a URL has IPv6 addresses in brackets
    const port = Number(target.port || NATS_DEFAULT_PORT)
    this.#listener = createServer({ noDelay: true }, (incoming) => {
      if (this.#isCut) return void incoming.destroy()
      const outgoing = connect({ host, port, noDelay: true })
      this.#forward(incoming, outgoing)
      this.#forward(outgoing, incoming)
    })
  }

  /** Starts a relay on a free port that forwards to `url`, such as `nats://127.0.0.1:4222`. */
  static async start(url: string): Promise<TcpRelay> {
    const target = URL.parse(url)
    if (target === null || target.hostname === "")
      throw new TypeError(`Invalid relay target "${url}". Pass a URL such as nats://127.0.0.1:4222.`)
    const relay = new TcpRelay(target)
    await once(relay.#listener.listen(0, "127.0.0.1"), "listening")
    return relay
  }

  /** The URL on which the relay listens. Connect to it instead of the server's URL. */
  get url(): string {
    return `nats://127.0.0.1:${(this.#listener.address() as AddressInfo).port}` // a TCP listener
  }

  /** Closes all open connections, and closes new ones at once until {@link restore} is called. */
  cut(): void {
    this.#isCut = true
    for (const socket of this.#sockets) socket.destroy()
  }

  /** Forwards new connections again after {@link cut}. */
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

const NATS_DEFAULT_PORT = 4222
