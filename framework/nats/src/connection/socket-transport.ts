import { once } from "node:events"
import { readFileSync } from "node:fs"
import { connect, isIP, type Socket } from "node:net"
import { connect as connectTls, TLSSocket } from "node:tls"
import {
  checkOptions,
  ConnectionError,
  type ConnectionOptions,
  type Server,
  type ServerInfo,
  type TlsOptions,
} from "@nats-io/transport-node"

/**
 * The socket under the client library's protocol. Unlike the library's transport, it pauses after the server's
 * INFO line, so that the caller can choose among servers, and it reads and writes without promises. It closes
 * immediately, even if the peer has stopped reading.
 */
export class SocketTransport {
  readonly address: Server
  /** The client, as the server's monitoring names it. */
  readonly lang = "nats.js"
  readonly version = "lockstep"
  closeError: Error | undefined
  #socket: Socket
  /** The INFO line, and any bytes that came with it. */
  #greeting = Buffer.alloc(0)
  /** The options of a TLS handshake that is still due. */
  #dueTls: TlsOptions | undefined
  readonly #closed = Promise.withResolvers<void>()

  constructor(address: Server) {
    this.address = address
    this.#socket = this.#watch(connect({ host: address.hostname, port: address.port, noDelay: true }))
  }

  /** Total bytes received from the server, including those of incomplete messages. */
  get readBytes(): number {
    return this.#socket.bytesRead
  }

  get isClosed(): boolean {
    return this.#socket.destroyed
  }

  /** Resolves with the server's INFO line. With `tls.handshakeFirst`, the TLS handshake precedes that line. */
  async greet(options: ConnectionOptions): Promise<ServerInfo> {
    await once(this.#socket, "connect").catch((cause: NodeJS.ErrnoException) => {
      throw cause.code === "ECONNREFUSED" ? new ConnectionError("connection refused", { cause }) : cause
    })
    if (options.tls?.handshakeFirst === true) await this.#encrypt(options.tls)
    const info = await this.#readInfo()
    checkOptions(info, options)
    if (!this.isEncrypted() && (info.tls_required === true || info.tls_available === true)) {
      this.#dueTls = options.tls ?? {}
      // Plain text after the line must not pass for a part of the encrypted stream.
      this.#greeting = this.#greeting.subarray(0, this.#greeting.indexOf("\n") + 1)
    }
    return info
  }

  /** Continues after {@link greet}, and resolves once the transport is ready for the login. */
  async open(): Promise<void> {
    if (this.#dueTls !== undefined) await this.#encrypt(this.#dueTls)
  }

  /** Passes on the INFO line, and all bytes that arrive from now on. */
  read(onBytes: (bytes: Uint8Array) => void): void {
    onBytes(this.#greeting)
    this.#socket.on("data", onBytes).resume()
  }

  /** A failed write closes the socket. */
  send(frame: Uint8Array): void {
    if (!this.isClosed) this.#socket.write(frame)
  }

  isEncrypted(): boolean {
    return this.#socket instanceof TLSSocket
  }

  /** Destroys the socket, even while it dials. */
  disconnect(): void {
    this.#socket.destroy()
  }

  async close(): Promise<void> {
    this.disconnect()
  }

  closed(): Promise<void> {
    return this.#closed.promise
  }

  #watch(socket: Socket): Socket {
    return socket
      .on("error", (error) => (this.closeError ??= error))
      .once("close", () => this.#closed.resolve())
  }

  async #readInfo(): Promise<ServerInfo> {
    for await (const bytes of this.#socket.iterator({ destroyOnReturn: false })) {
      this.#greeting = Buffer.concat([this.#greeting, bytes])
      if (this.#greeting.includes("\r\n")) return parseInfo(this.#greeting)
    }
    throw new ConnectionError("the server closed the connection")
  }

  /** Reads the files each time, so that renewed certificates are used. */
  async #encrypt({ ca, caFile, certFile, keyFile }: TlsOptions): Promise<void> {
    const host = (this.address.tlsName || this.address.hostname).replace(/\.$/, "")
    this.#socket = this.#watch(
      connectTls({
        socket: this.#socket,
        host,
        servername: isIP(host) === 0 ? host : undefined,
        rejectUnauthorized: true,
        ca: readIfGiven(caFile) ?? ca,
        cert: readIfGiven(certFile),
        key: readIfGiven(keyFile),
      }),
    )
    await once(this.#socket, "secureConnect")
  }
}

function readIfGiven(file: string | undefined): Buffer | undefined {
  return file === undefined ? undefined : readFileSync(file)
}

function parseInfo(greeting: Buffer): ServerInfo {
  try {
    const [, object = ""] = /^INFO\s+(\{[^\r\n]*)\r\n/i.exec(greeting.toString()) ?? []
    return JSON.parse(object) as ServerInfo // the library checks it at the login
  } catch {
    throw new ConnectionError("the address is not a NATS server")
  }
}
