import type { Socket } from "node:net"
import type { ConnectionOptions, Server, ServerInfo } from "@nats-io/transport-node"
import { NodeTransport } from "@nats-io/transport-node/lib/node_transport.js"
import type { Handshake } from "./handshake.ts"

/**
 * A NATS client transport over a socket whose INFO line has already been read. Disconnects immediately,
 * whereas the library's transport waits for pending writes, forever if the peer has stopped reading.
 */
export class SocketTransport extends NodeTransport {
  readonly #handshake: Handshake

  constructor(handshake: Handshake) {
    super()
    this.#handshake = handshake
  }

  /** Total bytes received from the server, including those of incomplete messages. */
  get readBytes(): number {
    return this.socket?.bytesRead ?? 0
  }

  /**
   * Sets the TLS host explicitly. For an IP address, the library would verify the certificate against
   * "localhost".
   */
  override connect(server: Server, options: ConnectionOptions): Promise<void> {
    const tls = options.tls && { ...options.tls, host: server.hostname }
    return super.connect(server, { ...options, ...(tls && { tls }) })
  }

  override dial(): Promise<Socket> {
    return Promise.resolve(this.#handshake.socket)
  }

  override peekInfo(): Promise<ServerInfo> {
    this.yields.push(this.#handshake.bytes)
    return Promise.resolve(this.#handshake.info)
  }

  override setupHandlers(): void {
    super.setupHandlers()
    this.socket.resume()
  }

  override disconnect(): void {
    this.socket?.destroy()
  }

  /** Destroys the socket, even if login has not completed. */
  override discard(): void {
    super.discard()
    this.#handshake.socket.destroy()
  }
}
