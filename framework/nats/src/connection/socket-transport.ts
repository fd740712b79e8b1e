import { once } from "node:events"
import { readFileSync } from "node:fs"
import { connect, isIP, type Socket } from "node:net"
import { connect as connectTls, TLSSocket } from "node:tls"
import {
  ConnectionError,
  type ConnectionOptions,
  type Server,
  type ServerInfo,
  type TlsOptions,
  type Transport,
} from "@nats-io/transport-node"
import { isPlainTextReply, ServerFull, TlsUnavailable } from "./rejection.ts"

/**
 * What the library's protocol asks of a transport, without the members that only its replaced dial loop uses.
 * Optional members count too, so that the compiler reports one that a new version of the library adds.
 */
type TransportDuties = Required<
  Omit<Transport, "connect" | "discard" | "stale" | "closeError" | typeof Symbol.asyncIterator>
>

/**
 * The socket under the client library's protocol. Unlike the library's transport, it pauses after the server's
 * INFO line, so that the caller can choose among servers, and it reads and writes without promises. It closes
 * immediately, even if the peer has stopped reading. Decision 48 lists its duties.
 */
export class SocketTransport implements TransportDuties {
  readonly address: Server
  /** The client, as the server's monitoring names it. */
  readonly lang = "nats.js"
  readonly version = "lockstep"
  closeError: Error | undefined
  #socket: Socket
  /** The INFO line, and any bytes that came with it. */
  #greeting = Buffer.alloc(0)
  /** The options of the TLS handshake that follows the INFO line. */
  #dueTls: TlsOptions | undefined
  readonly #closed = Promise.withResolvers<void>()

  constructor(address: Server) {
    this.address = address
    this.#socket = this.#dial()
  }

  /** Total bytes received from the server, including those of incomplete messages. */
  get readBytes(): number {
    return this.#socket.bytesRead
  }

  get isClosed(): boolean {
    return this.#socket.destroyed
  }

  /** Whether the INFO line came before the TLS handshake. The library then takes no addresses from that line. */
  get tlsUpgraded(): boolean {
    return this.#dueTls !== undefined
  }

  /** Resolves with the server's INFO line. With `tls.handshakeFirst`, the TLS handshake precedes that line. */
  async greet(options: ConnectionOptions): Promise<ServerInfo> {
    await once(this.#socket, "connect").catch((cause: NodeJS.ErrnoException) => {
      throw cause.code === "ECONNREFUSED" ? new ConnectionError("connection refused", { cause }) : cause
    })
    if (options.tls?.handshakeFirst === true) await this.#encryptFirst(options.tls)
    const info = await this.#readInfo()
    if (this.isEncrypted()) return info
    if (info.tls_required === true || info.tls_available === true) this.#dueTls = options.tls ?? {}
    else if (options.tls) throw new TlsUnavailable()
    return info
  }

  /** Continues after {@link greet}, and resolves once the transport is ready for the login. */
  async open(): Promise<void> {
    if (this.#dueTls === undefined) return
    // Drops plain text after the line, which must not pass for a part of the encrypted stream.
    const lineBytes = this.#greeting.indexOf("\n") + 1
    const hasPlainText = this.#greeting.length > lineBytes
    this.#greeting = this.#greeting.subarray(0, lineBytes)
    await this.#encrypt(this.#dueTls).catch((cause: unknown) => {
      throw hasPlainText || isPlainTextReply(cause) ? new ServerFull({ cause }) : cause
    })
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

  #dial(): Socket {
    return this.#watch(connect({ host: this.address.hostname, port: this.address.port, noDelay: true }))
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

  /**
   * Begins with the TLS handshake. If the server answers in plain text, dials again to read that text, because a
   * server without `handshake_first` and a full one fail the handshake alike.
   */
  async #encryptFirst(tls: TlsOptions): Promise<void> {
    try {
      await this.#encrypt(tls)
    } catch (cause) {
      if (!isPlainTextReply(cause)) throw cause
      this.disconnect()
      this.#socket = this.#dial()
      await this.#readInfo()
      throw cause
    }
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
  if (greeting.toString().startsWith("-ERR '")) throw new ServerFull()
  try {
    const [, object = ""] = /^INFO\s+(\{[^\r\n]*)\r\n/i.exec(greeting.toString()) ?? []
    return JSON.parse(object) as ServerInfo // the library checks it at the login
  } catch {
    throw new ConnectionError("the address is not a NATS server")
  }
}
