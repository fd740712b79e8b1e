import { once } from "node:events"
import { connect, type Socket } from "node:net"
import {
  ConnectionError,
  type ConnectionOptions,
  deferred,
  type Server,
  type ServerInfo,
} from "@nats-io/transport-node"
import { NodeTransport } from "@nats-io/transport-node/lib/node_transport.js"

/**
 * The client library's transport, with four changes. It pauses after the server's INFO line, so that the
 * caller can choose among servers. It can be discarded while it dials. It reads and writes without
 * promises, which is faster. And it disconnects immediately, whereas
 * the library waits for pending writes, forever if the peer has stopped reading.
 */
export class SocketTransport extends NodeTransport {
  readonly address: Server
  readonly #tcp: Socket
  readonly #greeted = deferred<ServerInfo>()
  readonly #chosen = deferred<void>()
  #opened: Promise<void> | undefined

  constructor(address: Server) {
    super()
    this.address = address
    this.#tcp = connect({ host: address.hostname, port: address.port, noDelay: true }).on("error", ignore)
  }

  /** Total bytes received from the server, including those of incomplete messages. */
  get readBytes(): number {
    return this.socket?.bytesRead ?? 0
  }

  /** Resolves with the server's INFO line. With `tls.handshakeFirst`, the TLS handshake precedes that line. */
  async greet(options: ConnectionOptions): Promise<ServerInfo> {
    await once(this.#tcp, "connect").catch((cause: NodeJS.ErrnoException) => {
      throw cause.code === "ECONNREFUSED" ? new ConnectionError("connection refused", { cause }) : cause
    })
    this.socket = this.#tcp
    // For an IP address, the library would verify the certificate against "localhost".
    const tls = options.tls && { ...options.tls, host: this.address.hostname }
    this.#opened = this.connect(this.address, { ...options, ...(tls && { tls }) })
    await Promise.race([this.#opened, this.#greeted])
    return this.#greeted
  }

  /** Continues after {@link greet}, and resolves once the transport is ready for the login. */
  async open(): Promise<void> {
    this.#chosen.resolve()
    await this.#opened
  }

  override dial(): Promise<Socket> {
    return Promise.resolve(this.#tcp)
  }

  override async peekInfo(): Promise<ServerInfo> {
    const info = await super.peekInfo().catch((cause: NodeJS.ErrnoException | undefined) => {
      if (cause === undefined) throw new ConnectionError("the server closed the connection")
      throw cause.code === undefined ? new ConnectionError("the address is not a NATS server") : cause
    })
    this.socket.on("error", ignore).pause()
    this.#greeted.resolve(info)
    await this.#chosen
    return info
  }

  override setupHandlers(): void {
    super.setupHandlers()
    this.socket.resume()
  }

  /** Passes on all bytes since the connection began, in place of the library's iterator. */
  read(onBytes: (bytes: Uint8Array) => void): void {
    this.socket.removeAllListeners("data").on("data", onBytes)
    for (const bytes of this.yields.splice(0)) onBytes(bytes)
  }

  /** A failed write closes the socket. */
  override send(frame: Uint8Array): void {
    if (!this.isClosed) this.socket?.write(frame)
  }

  override disconnect(): void {
    this.socket?.destroy()
  }

  /** Destroys the socket, even if login has not completed. */
  override discard(): void {
    super.discard()
    this.socket?.on("error", ignore)
    this.#tcp.destroy()
  }
}

function ignore(): void {}
