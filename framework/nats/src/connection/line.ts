import { setTimeout as sleep } from "node:timers/promises"
import {
  AuthorizationError,
  ClosedConnectionError,
  ConnectionError,
  type ConnectionOptions,
  deferred,
  type NatsConnection,
  NatsConnectionImpl,
  type Payload,
  ProtocolHandler,
  type Publisher,
  type PublishOptions,
  type Server,
  TimeoutError,
} from "@nats-io/transport-node"
import { nodeResolveHost } from "@nats-io/transport-node/lib/node_transport.js"
import { type Address, Addresses } from "./addresses.ts"
import { afterListening, ANSWER_MS_MAX, firstToGreet, type Greeting } from "./greeting.ts"
import { LOOK_MS, Pulse } from "./pulse.ts"
import { Wire } from "./wire.ts"

/** A PING is sent after this many published bytes. Its PONG confirms that the server received them. */
const ASK_BYTES = 128 * 1024
/** If no PING is outstanding, one is sent every this many liveness checks (once a second). */
const ASK_LOOKS = 1000 / LOOK_MS
/** The connection is lagging once a PING has been outstanding for this many liveness checks. */
const LATE_LOOKS = 2
/** Limit on bytes buffered while disconnected. Further messages are dropped. */
const WAITING_BYTES_MAX = 1024 * 1024
/** Delay before retrying after every server has been tried. */
const ROUND_MS = 100
/** Maximum retry backoff while servers reject the login. Each rejection adds a line to their logs. */
const REFUSED_MS_MAX = 5000
/** Maximum attempts at the first connection if logins time out because the event loop is blocked. */
const BUSY_ROUNDS_MAX = 10
/** Interval between probes of the preferred server. Doubles while that server responds but is unusable. */
const PROBE_MS = 1000
const PROBE_MS_MAX = 60_000

interface Given {
  readonly servers: Array<string>
  readonly prefersFirstServer?: boolean
}

/** A resolved server, and the address it was resolved from. */
interface Door {
  readonly address: Address
  readonly server: Server
}

/** The reason a connection attempt failed. */
interface Failure {
  readonly cause: unknown
  /**
   * `"refused"`: the server rejected the login, or could not be trusted. `"late"`: the server timed out
   * waiting for our login because the event loop was blocked. `"away"`: any other failure.
   */
  readonly kind: "refused" | "late" | "away"
}

/**
 * Replaces the NATS client library's server selection and failure detection. The library's own logic uses
 * wall-clock time, mistakes a busy server for a dead one, and blocks on writes to a dead one.
 */
export class Line extends ProtocolHandler {
  readonly #addresses: Addresses
  readonly #pulse = new Pulse()
  readonly #ending = new AbortController()
  #wire: Wire | undefined
  #looking: NodeJS.Timeout | undefined
  #looks = 0
  /** Outstanding PINGs, each with the total bytes published before it and its send time. */
  #questions: Array<{ readonly bytes: number; readonly askedMs: number }> = []
  /** Send time of the latest PING that received a PONG. */
  #heardMs = 0
  /** Total published bytes that the server is known to have received. */
  #arrivedBytes = 0
  #lateLooks = 0
  /** The id of a server that this connection must never use. */
  readonly #besides: string | undefined
  /** The id of the server that `switchServer()` left. It is used again only as a last resort. */
  #left: string | undefined
  #refusal: string | undefined

  /** If `other` is given, this connection avoids the server that `other` is connected to. */
  constructor(options: ConnectionOptions & Given, publisher: Publisher, beside: Line | undefined) {
    super(options, publisher)
    this.#addresses = beside?.addresses.copy() ?? new Addresses(options.servers)
    this.servers = this.#addresses
    this.#besides = beside?.info?.server_id
    if (options.prefersFirstServer === true && beside === undefined) this.preferFirstServer()
  }

  get addresses(): Addresses {
    this.#addresses.recall()
    return this.#addresses
  }

  /** Why reachable servers reject this connection; undefined if they do not. */
  get refusal(): string | undefined {
    return this.#refusal
  }

  /** Published bytes that the server has not yet confirmed with a PONG. */
  get waitingBytes(): number {
    return this.outBytes - this.#arrivedBytes
  }

  /** True if incoming messages are delayed because the connection is backlogged or dead. */
  get isLate(): boolean {
    // `msgBuf` is set while a message is only partly received.
    return this.#lateLooks >= LATE_LOOKS || this.parser.msgBuf !== undefined
  }

  /**
   * Everything the server had queued for this client by this time has arrived, as far as is known, because a
   * server sends in order. Uses the `performance.now()` clock.
   */
  get heardMs(): number {
    return this.isLate ? this.#heardMs : performance.now()
  }

  /** Reconnects to a different server, if another address is known. */
  leave(): void {
    if (!this.connected || this.addresses.known.length < 2) return
    this.#left = this.info?.server_id
    void this.reconnect()
  }

  /** From now on, uses other servers only while the first configured one is unavailable. */
  preferFirstServer(): void {
    if (this.#addresses.prefersFirst) return
    this.#addresses.prefersFirst = true
    this.#keepReturning().catch(() => undefined) // rejects when the connection closes
  }

  override publish(subject: string, payload?: Payload, options?: PublishOptions): void {
    if (!this.connected && this.outbound.size() > WAITING_BYTES_MAX) return
    super.publish(subject, payload, options)
    if (this.outBytes - (this.#questions.at(-1)?.bytes ?? this.#arrivedBytes) >= ASK_BYTES) this.#ask()
  }

  override flush(answer = deferred<void>()): Promise<void> {
    if (this.connectedOnce && !this.connected) {
      answer.reject(new ConnectionError("disconnected"))
      return answer
    }
    this.#questions.push({ bytes: this.outBytes, askedMs: performance.now() })
    return super.flush(answer)
  }

  override processPong(): void {
    const answered = this.#questions.shift()
    this.#arrivedBytes = answered?.bytes ?? this.#arrivedBytes
    this.#heardMs = answered?.askedMs ?? this.#heardMs
    this.#lateLooks = 0
    super.processPong()
  }

  override resetOutbound(): void {
    super.resetOutbound()
    this.#questions = []
    this.#arrivedBytes = this.outBytes
    this.#lateLooks = 0
  }

  override async close(error?: Error): Promise<void> {
    await super.close(error)
    this.end()
  }

  /** Cancels pending dials and timers, and destroys the socket. */
  end(): void {
    this.#ending.abort()
    clearInterval(this.#looking)
    this.#wire?.discard()
  }

  /**
   * Retries until a server accepts the login. The initial connection fails once every server has been tried.
   */
  override async dodialLoop(): Promise<void> {
    for (let [rounds, refusals] = [1, 0]; ; rounds++) {
      const failure = await this.#tryAll()
      if (this.#ending.signal.aborted) throw new ClosedConnectionError()
      if (failure === undefined) return
      const isRefusal = failure.kind === "refused"
      if (!this.connectedOnce && (failure.kind !== "late" || rounds === BUSY_ROUNDS_MAX)) throw failure.cause
      this.#refusal = isRefusal ? refusalOf(failure.cause) : undefined
      refusals = isRefusal ? refusals + 1 : 0
      this.resetOutbound()
      const roundMs = Math.min(ROUND_MS * 2 ** refusals, REFUSED_MS_MAX)
      await sleep(roundMs * (1 + Math.random() / 2), undefined, { signal: this.#ending.signal })
    }
  }

  /** Tries each server once. Returns the most informative failure, or undefined on success. */
  async #tryAll(): Promise<Failure | undefined> {
    let failure: Failure = { cause: new ConnectionError("connection refused"), kind: "away" }
    const tried = new Set<string>()
    const unwelcome = new Set([this.#left, this.#besides])
    for (let isLastTry = false; ;) {
      const found = await this.#resolved()
      const { greeting, failures } = await firstToGreet(
        found.flatMap(({ server }) => (tried.has(server.listen) ? [] : [server])),
        ({ server_id: id }) => !unwelcome.has(id),
        this.#ending.signal,
      )
      for (const [listen, cause] of failures) {
        tried.add(listen)
        if (failure.kind === "away") failure = { cause, kind: "away" }
      }
      if (this.#ending.signal.aborted) return failure
      if (greeting !== undefined) {
        const { address, info } = greeting
        const known = found.find(({ server }) => server === address)?.address
        if (known !== undefined) this.#enter(known)
        try {
          await this.#logIn(greeting)
          return undefined
        } catch (cause) {
          const kind = kindOf(cause)
          if (failure.kind !== "refused" || kind === "refused") failure = { cause, kind }
          tried.add(address.listen)
          unwelcome.add(info.server_id)
        }
      } else if (isLastTry) return failure
      else {
        // No other server is reachable. Fall back to the abandoned server and to recently withdrawn
        // addresses.
        isLastTry = true
        if (this.#left !== this.#besides) unwelcome.delete(this.#left)
        this.#left = undefined
        if (this.connectedOnce) this.#addresses.recall()
      }
    }
  }

  async #keepReturning(): Promise<never> {
    const { signal } = this.#ending
    for (let returns = 0; ;) {
      await sleep(Math.min(PROBE_MS * 2 ** returns, PROBE_MS_MAX), undefined, { signal, ref: false })
      const { preferred } = this.#addresses
      if (!this.connected || preferred === undefined) continue
      if (this.server === preferred) returns = 0
      else if (await this.#returnTo(preferred)) returns++
    }
  }

  /**
   * Reconnects if the server at `address` responds and is not the current one. Returns true if it started a
   * reconnect.
   */
  async #returnTo(address: Address): Promise<boolean> {
    const servers = (await doorsOf(address)).map(({ server }) => server)
    const { greeting } = await firstToGreet(servers, () => true, this.#ending.signal)
    greeting?.socket.destroy()
    if (greeting === undefined || !this.connected) return false
    const isElsewhere = greeting.info.server_id !== this.info?.server_id
    if (isElsewhere) void this.reconnect()
    else this.#enter(address) // same server, reached through an advertised address
    return isElsewhere
  }

  async #resolved(): Promise<ReadonlyArray<Door>> {
    return (await Promise.all(this.#addresses.known.map(doorsOf))).flat()
  }

  #enter(address: Address): void {
    this.#addresses.setCurrent(address)
    this.server = address
  }

  async #logIn(greeting: Greeting): Promise<void> {
    this.#wire?.discard()
    Object.assign(this, { info: undefined, lastError: undefined })
    this.resetOutbound()
    const wire = new Wire(greeting)
    this.#wire = wire
    this.transport = wire
    // Account for the PING that the library sends with CONNECT.
    const answer = deferred<void>()
    answer.catch(() => undefined)
    this.pongs.unshift(answer)
    this.#questions.unshift({ bytes: this.outBytes, askedMs: performance.now() })
    this.connectError = (error) => answer.reject(error)
    void wire.closed().then(() => this.#ended(wire, answer))
    const stopWaiting = afterListening(ANSWER_MS_MAX, () => answer.reject(new TimeoutError()))
    try {
      await Promise.race([wire.connect(greeting.address, this.options), answer])
      void this.#read(wire)
      await answer
    } catch (cause) {
      wire.discard()
      throw cause
    } finally {
      stopWaiting()
      Object.assign(this, { connectError: undefined })
    }
    this.#begin(wire)
  }

  #begin(wire: Wire): void {
    this.connected = true
    this.connectedOnce = true
    this.#left = undefined
    this.#refusal = undefined
    this.sendSubscriptions()
    this.#ask() // also flushes messages published while disconnected
    this.#pulse.begin(wire.readBytes)
    clearInterval(this.#looking)
    this.#looking = setInterval(() => this.#look(wire), LOOK_MS)
  }

  #ended(wire: Wire, answer: { reject(cause: unknown): void }): void {
    answer.reject(
      this.lastError ?? wire.closeError ?? new ConnectionError("the server closed the connection"),
    )
    if (wire !== this.#wire || !this.connected) return
    this.connected = false
    clearInterval(this.#looking)
    if (this.isClosed()) return
    this.resetOutbound()
    void this.disconnected(wire.closeError ?? this.lastError)
  }

  async #read(wire: Wire): Promise<void> {
    const { parser } = this
    try {
      for await (const bytes of wire) parser.parse(bytes)
    } catch {
      wire.disconnect() // protocol error
    }
  }

  #look(wire: Wire): void {
    const [oldest] = this.#questions
    if (oldest !== undefined) this.#lateLooks++
    const aheadBytes = oldest === undefined ? undefined : oldest.bytes - this.#arrivedBytes
    if (this.#pulse.look(wire.readBytes, aheadBytes) === "dead") return this.disconnect()
    if (++this.#looks % ASK_LOOKS === 0 && oldest === undefined) this.#ask()
  }

  #ask(): void {
    this.flush().catch(() => undefined) // rejects on disconnect
  }
}

/**
 * Resolves a host name to its servers. Falls back to the previous result if the DNS lookup fails or times
 * out.
 */
async function doorsOf(address: Address): Promise<ReadonlyArray<Door>> {
  const looking = address.resolve({ fn: nodeResolveHost }).catch(() => undefined)
  const tooLong = deferred<undefined>()
  const stopWaiting = afterListening(ANSWER_MS_MAX, () => tooLong.resolve())
  const servers = (await Promise.race([looking, tooLong])) ?? address.resolves ?? [address]
  stopWaiting()
  return servers.map((server) => ({ address, server }))
}

function kindOf(cause: unknown): Failure["kind"] {
  if (cause instanceof TimeoutError) return "away"
  return cause instanceof AuthorizationError && /timeout/i.test(cause.message) ? "late" : "refused"
}

function refusalOf(cause: unknown): string {
  const detail = cause instanceof Error ? cause.message : String(cause)
  return cause instanceof AuthorizationError
    ? `the NATS servers rejected this user's credentials: ${detail}`
    : `cannot connect to the NATS servers: ${detail}`
}

/**
 * Connects and logs in to a NATS server. If all servers fail, closes every socket and rejects with the most
 * informative error: a rejected login if there was one, otherwise the last failure.
 */
export async function openLine(
  options: ConnectionOptions & Given,
  beside?: Line,
): Promise<{ readonly nats: NatsConnection; readonly line: Line }> {
  const nats = Reflect.construct(NatsConnectionImpl, [options]) as NatsConnectionImpl // the constructor is private, and connect() would dial by itself
  const { servers, prefersFirstServer = false } = options
  const line = new Line({ ...nats.options, servers, prefersFirstServer }, nats, beside)
  nats.protocol = line
  try {
    await line.dialLoop()
  } catch (cause) {
    line.end()
    throw cause
  }
  return { nats: nats as NatsConnection, line } // same cast as in the library's connect()
}
