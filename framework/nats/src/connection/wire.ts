import type { Socket } from "node:net"
import type { ConnectionOptions, Server, ServerInfo } from "@nats-io/transport-node"
import { NodeTransport } from "@nats-io/transport-node/lib/node_transport.js"
import type { Greeting } from "./greeting.ts"

/** The client library's transport, over a socket on which a server has greeted. It can be cut: the library's own waits until all is sent, for ever where nobody reads. */
export class Wire extends NodeTransport {
  readonly #greeting: Greeting

  constructor(greeting: Greeting) {
    super()
    this.#greeting = greeting
  }

  /** Bytes that came from the server, also those of a message that is not complete. */
  get readBytes(): number {
    return this.socket?.bytesRead ?? 0
  }

  /** The library would check the certificate of a server that has an address and no name against "localhost". */
  override connect(server: Server, options: ConnectionOptions): Promise<void> {
    const tls = options.tls && { ...options.tls, host: server.hostname }
    return super.connect(server, { ...options, ...(tls && { tls }) })
  }

  override dial(): Promise<Socket> {
    return Promise.resolve(this.#greeting.socket)
  }

  override peekInfo(): Promise<ServerInfo> {
    this.yields.push(this.#greeting.bytes)
    return Promise.resolve(this.#greeting.info)
  }

  override setupHandlers(): void {
    super.setupHandlers()
    this.socket.resume()
  }

  override disconnect(): void {
    this.socket?.destroy()
  }

  /** Also before anybody logged in. */
  override discard(): void {
    super.discard()
    this.#greeting.socket.destroy()
  }
}
