import { lookup } from "node:dns/promises"
import { setTimeout as sleep } from "node:timers/promises"
import {
  ClosedConnectionError,
  ConnectionError,
  type ConnectionOptions,
  deferred,
  DenoBuffer,
  type NatsConnection,
  NatsConnectionImpl,
  type Parser,
  type Payload,
  ProtocolHandler,
  type Publisher,
  type PublishOptions,
  type Server,
  type ServerInfo,
  TimeoutError,
} from "@nats-io/transport-node"
import type { Login } from "../auth/login.ts"
import { type ServerAddress, ServerAddressList } from "./addresses.ts"
import {
  setStallTolerantTimeout,
  HANDSHAKE_TIMEOUT_MS,
  dialFirstRespondingServer,
  timeGreetings,
} from "./handshake.ts"
import { LIVENESS_CHECK_MS, FailureDetector } from "./failure-detector.ts"
import {
  describeRefusal,
  isClosedPort,
  isLateLogin,
  isLoginRejection,
  isMisconfiguration,
  isTlsFailure,
} from "./rejection.ts"
import { type GreetingTimes, SlowServerTrial } from "./slow-server.ts"
import type { SocketTransport } from "./socket-transport.ts"

/** A PING is sent after this many published bytes. Its PONG confirms that the server received them. */
const PING_EVERY_BYTES = 128 * 1024
/**
 * A keep-alive PING is sent once per this many liveness checks, which is once per second. The keep-alive is
 * skipped while an earlier PING is unanswered.
 */
const PING_EVERY_CHECKS = 1000 / LIVENESS_CHECK_MS
/** The connection is lagging once a PING has been outstanding for this many liveness checks. */
const LAGGING_AFTER_CHECKS = 2
/** Limit on bytes buffered while disconnected. Further messages are dropped. */
const OFFLINE_BUFFER_BYTES_MAX = 1024 * 1024
/** Delay before retrying after every server has been tried. */
const RETRY_MS = 100
/** Maximum retry backoff while servers reject the login. Each rejection adds a line to their logs. */
const REFUSED_RETRY_MS_MAX = 5000
/**
 * Maximum number of attempts to make the initial connection. The attempt is repeated only if the login timed
 * out because this process's event loop was blocked.
 */
const BUSY_ROUNDS_MAX = 10
/**
 * Interval at which the client checks whether it can switch back to its preferred server. The interval
 * doubles each time that server responds but turns out to be unusable.
 */
const PROBE_MS = 1000
const PROBE_MS_MAX = 60_000
/** The current server is compared with at most this many other addresses. */
const TIMED_ADDRESSES_MAX = 6

interface ServerChoice {
  readonly servers: Array<string>
  readonly prefersFirstServer?: boolean
  readonly name: string
  readonly login: Login
}

/**
 * A NATS server address after DNS resolution (`server`), together with the unresolved address (`address`).
 */
interface Endpoint {
  readonly address: ServerAddress
  readonly server: Server
}

/** The reason a connection attempt failed. */
interface DialFailure {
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
export class ReconnectingConnection extends ProtocolHandler {
  readonly #addresses: ServerAddressList
  readonly #failureDetector = new FailureDetector()
  readonly #shutdown = new AbortController()
  readonly #trial = new SlowServerTrial(() => this.timeGreetings(), this.#shutdown.signal)
  #activeTransport: SocketTransport | undefined
  #checkTimer: NodeJS.Timeout | undefined
  #checks = 0
  /**
   * The PINGs that await a PONG. For each PING, `bytes` is the total number of bytes published before it, and
   * `sentMs` is the time at which it was sent.
   */
  #pendingPings: Array<{ readonly bytes: number; readonly sentMs: number }> = []
  /** Send time of the latest PING that received a PONG. */
  #lastAckedPingMs = 0
  /** Total published bytes that the server is known to have received. */
  #ackedBytes = 0
  #checksWithoutPong = 0
  /** The id of a server that this connection must never use. */
  readonly #excludedServerId: string | undefined
  /** The id of the server that `switchServer()` left. It is used again only as a last resort. */
  #abandonedServerId: string | undefined
  readonly #login: Login
  #refusal: string | undefined
  #isRejected = false
  #isLeaving = false
  /** Called at a reconnect if the credentials' files cannot be used, or the servers reject them. */
  onLoginProblem: (detail: string) => void = () => undefined
  /** The NATS account of this login. The server names it only once, after its first pong. */
  account: string | undefined

  /** If `other` is given, this connection avoids the server that `other` is connected to. */
  constructor(
    options: ConnectionOptions & ServerChoice,
    publisher: Publisher,
    other: ReconnectingConnection | undefined,
  ) {
    super(options, publisher)
    this.#login = options.login
    this.#addresses = other?.addresses.copy() ?? new ServerAddressList(options.servers)
    this.servers = this.#addresses
    this.#excludedServerId = other?.info?.server_id
    if (options.prefersFirstServer === true && other === undefined) this.preferFirstServer()
  }

  get addresses(): ServerAddressList {
    this.#addresses.restoreWithdrawn()
    return this.#addresses
  }

  /**
   * The reason why the NATS servers reject this connection, such as a wrong password. Undefined if the
   * connection is not being rejected, including when no server is reachable.
   */
  get refusal(): string | undefined {
    return this.#refusal
  }

  /** Whether the servers have rejected both the current files and the credentials that last worked. */
  get isRejected(): boolean {
    return this.#isRejected
  }

  /** Published bytes that the server has not yet confirmed with a PONG. */
  get unackedBytes(): number {
    return this.outBytes - this.#ackedBytes
  }

  /** True if incoming messages are delayed because the connection is backlogged or dead. */
  get isLagging(): boolean {
    // `msgBuf` is set while a message is only partly received.
    return this.#checksWithoutPong >= LAGGING_AFTER_CHECKS || this.parser.msgBuf !== undefined
  }

  /**
   * The time up to which this client is believed to have received all messages from the server, on the
   * `performance.now()` clock.
   *
   * Normally this is the current time. While incoming messages are delayed (`isLagging`), it is the send time
   * of the last answered PING. The server sends in order, so everything that it queued before that PING has
   * arrived.
   */
  get receivedUpToMs(): number {
    return this.isLagging ? this.#lastAckedPingMs : performance.now()
  }

  /** Reconnects to a different server, if another address is known. */
  switchServer(): void {
    if (!this.connected || this.addresses.dialOrder.length < 2) return
    this.#abandonedServerId = this.info?.server_id
    void this.reconnect()
  }

  /** Times the current server and some others. A server that does not answer is left out. */
  async timeGreetings(): Promise<GreetingTimes> {
    const current = this.#activeTransport?.address
    const others = (await this.#resolveEndpoints())
      .flatMap(({ server }) => (server.listen === current?.listen ? [] : server))
      .slice(0, TIMED_ADDRESSES_MAX)
    if (others.length === 0) return new Map() // nothing to compare with
    const dialing = { options: this.options, signal: this.#shutdown.signal }
    return await timeGreetings(current === undefined ? others : [current, ...others], dialing)
  }

  /** Leaves a server in lame-duck mode, as soon as another server responds. */
  async leaveLameDuck(): Promise<void> {
    if (this.#isLeaving) return
    this.#isLeaving = true
    const [id, { signal }] = [this.info?.server_id, this.#shutdown]
    const isThere = (): boolean => this.connected && this.info?.server_id === id && !signal.aborted
    while (isThere() && (await this.#probe(await this.#resolveEndpoints(), id)) === undefined)
      await sleep(PROBE_MS, undefined, { ref: false })
    this.#isLeaving = false
    if (isThere()) this.switchServer()
  }

  /** From now on, uses other servers only while the first configured one is unavailable. */
  preferFirstServer(): void {
    if (this.#addresses.prefersFirst) return
    this.#addresses.prefersFirst = true
    this.#probePreferredServer().catch(() => undefined) // rejects when the connection closes
  }

  override publish(subject: string, payload?: Payload, options?: PublishOptions): void {
    if (!this.connected && this.outbound.size() > OFFLINE_BUFFER_BYTES_MAX) return
    super.publish(subject, payload, options)
    if (this.outBytes - (this.#pendingPings.at(-1)?.bytes ?? this.#ackedBytes) >= PING_EVERY_BYTES)
      this.#ping()
  }

  override flush(answer = deferred<void>()): Promise<void> {
    if (this.connectedOnce && !this.connected) {
      answer.reject(new ConnectionError("disconnected"))
      return answer
    }
    this.#pendingPings.push({ bytes: this.outBytes, sentMs: performance.now() })
    return super.flush(answer)
  }

  override processInfo(info: ServerInfo, ignoresClusterUpdates: boolean): void {
    super.processInfo(info, ignoresClusterUpdates)
    if ("remote_account" in info) this.account = String(info.remote_account)
  }

  override processPong(): void {
    const answered = this.#pendingPings.shift()
    this.#ackedBytes = answered?.bytes ?? this.#ackedBytes
    this.#lastAckedPingMs = answered?.sentMs ?? this.#lastAckedPingMs
    this.#checksWithoutPong = 0
    super.processPong()
    if (answered !== undefined) void this.#leaveIfSlow(performance.now() - answered.sentMs)
  }

  async #leaveIfSlow(pongMs: number): Promise<void> {
    const server = this.info?.server_name
    if (server === undefined || !this.connected) return
    if ((await this.#trial.shouldLeave(server, pongMs)) && this.info?.server_name === server)
      this.switchServer()
  }

  override resetOutbound(): void {
    super.resetOutbound()
    this.#pendingPings = []
    this.#ackedBytes = this.outBytes
    this.#checksWithoutPong = 0
  }

  override async close(error?: Error): Promise<void> {
    await super.close(error)
    this.end()
  }

  /** Cancels pending dials and timers, and destroys the socket. */
  end(): void {
    this.#shutdown.abort()
    clearInterval(this.#checkTimer)
    this.#activeTransport?.disconnect()
  }

  /**
   * Dials the known NATS servers until one accepts the login. When reconnecting, retries indefinitely. When
   * connecting for the first time, rejects after every server has failed.
   */
  override async dodialLoop(): Promise<void> {
    for (let [rounds, refusals] = [1, 0]; ; rounds++) {
      const failure = await this.#tryAll()
      if (this.#shutdown.signal.aborted) throw new ClosedConnectionError()
      if (failure === undefined) return
      const isRefusal = failure.kind === "refused"
      if (!this.connectedOnce && (failure.kind !== "late" || rounds === BUSY_ROUNDS_MAX)) throw failure.cause
      refusals = isRefusal ? refusals + 1 : 0
      this.#refusal = isRefusal ? describeRefusal(failure.cause, this.#login) : undefined
      this.#isRejected = isLoginRejection(failure.cause) && refusals > 1
      if (isLoginRejection(failure.cause)) this.#login.markRejected()
      if (this.#isRejected || isTlsFailure(failure.cause)) this.onLoginProblem(this.#refusal ?? "")
      this.resetOutbound()
      const roundMs = Math.min(RETRY_MS * 2 ** refusals, REFUSED_RETRY_MS_MAX)
      await sleep(roundMs * (1 + Math.random() / 2), undefined, { signal: this.#shutdown.signal })
    }
  }

  /** Tries each server once. Returns the most informative failure, or undefined on success. */
  async #tryAll(): Promise<DialFailure | undefined> {
    let failure: DialFailure = { cause: new ConnectionError("connection refused"), kind: "away" }
    const tried = new Set<string>()
    const excludedIds = new Set([this.#abandonedServerId, this.#excludedServerId])
    for (let isLastTry = false; ;) {
      const found = await this.#resolveEndpoints()
      const { handshake, failures } = await dialFirstRespondingServer(
        found.flatMap(({ server }) => (tried.has(server.listen) ? [] : [server])),
        ({ server_id: id }) => !excludedIds.has(id),
        { options: this.options, signal: this.#shutdown.signal },
      )
      for (const [listen, cause] of failures) {
        tried.add(listen)
        failure = moreInformativeOf(failure, { cause, kind: isTlsFailure(cause) ? "refused" : "away" })
      }
      if (this.#shutdown.signal.aborted) return failure
      if (handshake !== undefined) {
        const [{ address }, { info }] = [handshake.wire, handshake]
        const known = found.find(({ server }) => server === address)?.address
        if (known !== undefined) this.#setCurrentAddress(known)
        try {
          await this.#logIn(handshake.wire)
          return undefined
        } catch (cause) {
          failure = moreInformativeOf(failure, { cause, kind: failureKindOf(cause) })
          tried.add(address.listen)
          excludedIds.add(info.server_id)
        }
      } else if (isLastTry) return failure
      else {
        // No other server is reachable. Fall back to the abandoned server and to recently withdrawn
        // addresses.
        isLastTry = true
        if (this.#abandonedServerId !== this.#excludedServerId) excludedIds.delete(this.#abandonedServerId)
        this.#abandonedServerId = undefined
        if (this.connectedOnce) this.#addresses.restoreWithdrawn()
      }
    }
  }

  async #probePreferredServer(): Promise<never> {
    const { signal } = this.#shutdown
    for (let returns = 0; ;) {
      await sleep(Math.min(PROBE_MS * 2 ** returns, PROBE_MS_MAX), undefined, { signal, ref: false })
      const { preferred } = this.#addresses
      if (!this.connected || preferred === undefined) continue
      if (this.server === preferred) returns = 0
      else if (await this.#returnTo(preferred)) returns++
    }
  }

  /**
   * Tries to switch back to the preferred NATS server at `address`. Starts a reconnect if that server
   * responds and the connection currently uses a different server. Returns true if a reconnect was started.
   */
  async #returnTo(address: ServerAddress): Promise<boolean> {
    const found = await this.#probe(await resolveAddress(address))
    if (found === undefined || !(await this.#trial.mayReturnTo(found.server_name)) || !this.connected)
      return false
    const isElsewhere = found.server_id !== this.info?.server_id
    if (isElsewhere) void this.reconnect()
    else this.#setCurrentAddress(address) // same server, reached through an advertised address
    return isElsewhere
  }

  /** Returns the first server that responds and is not `excludedId`, without logging in. */
  async #probe(endpoints: ReadonlyArray<Endpoint>, excludedId?: string): Promise<ServerInfo | undefined> {
    const { handshake } = await dialFirstRespondingServer(
      endpoints.map(({ server }) => server),
      ({ server_id: id }) => id !== excludedId,
      { options: this.options, signal: this.#shutdown.signal },
    )
    handshake?.wire.disconnect()
    return handshake?.info
  }

  async #resolveEndpoints(): Promise<ReadonlyArray<Endpoint>> {
    return (await Promise.all(this.#addresses.dialOrder.map(resolveAddress))).flat()
  }

  #setCurrentAddress(address: ServerAddress): void {
    this.#addresses.setCurrent(address)
    this.server = address
  }

  async #logIn(wire: SocketTransport): Promise<void> {
    this.#activeTransport?.disconnect()
    Object.assign(this, { info: undefined, lastError: undefined })
    this.resetOutbound()
    this.#activeTransport = wire
    Object.assign(this, { transport: wire }) // it lacks only what the replaced dial loop would call
    // Account for the PING that the library sends with CONNECT.
    const answer = deferred<void>()
    answer.catch(() => undefined)
    this.pongs.unshift(answer)
    this.#pendingPings.unshift({ bytes: this.outBytes, sentMs: performance.now() })
    this.connectError = (error) => answer.reject(error)
    void wire.closed().then(() => this.#onTransportClosed(wire, answer))
    const cancelTimeout = setStallTolerantTimeout(HANDSHAKE_TIMEOUT_MS, () =>
      answer.reject(new TimeoutError()),
    )
    try {
      await Promise.race([wire.open(), answer])
      this.#read(wire)
      await answer
    } catch (cause) {
      wire.disconnect()
      throw cause
    } finally {
      cancelTimeout()
      Object.assign(this, { connectError: undefined })
    }
    this.#onLoggedIn(wire)
  }

  #onLoggedIn(wire: SocketTransport): void {
    this.connected = true
    this.connectedOnce = true
    this.#abandonedServerId = undefined
    this.#refusal = undefined
    this.#isRejected = false
    this.#login.markAccepted()
    const { fileProblem } = this.#login
    if (fileProblem !== undefined)
      this.onLoginProblem(
        `${fileProblem} This process logged in with the previous contents, which still work.`,
      )
    this.sendSubscriptions()
    this.#ping() // also flushes messages published while disconnected
    this.#failureDetector.reset(wire.readBytes)
    clearInterval(this.#checkTimer)
    this.#checkTimer = setInterval(() => this.#checkLiveness(wire), LIVENESS_CHECK_MS)
  }

  #onTransportClosed(wire: SocketTransport, answer: { reject(cause: unknown): void }): void {
    answer.reject(
      this.lastError ?? wire.closeError ?? new ConnectionError("the server closed the connection"),
    )
    if (wire !== this.#activeTransport || !this.connected) return
    this.connected = false
    clearInterval(this.#checkTimer)
    if (this.isClosed()) return
    this.resetOutbound()
    void this.disconnected(wire.closeError ?? this.lastError)
  }

  #read(wire: SocketTransport): void {
    const { parser } = this
    wire.read((bytes) => {
      try {
        const before = parser.msgBuf
        parser.parse(bytes)
        if (parser.msgBuf !== before) reserveMessage(parser)
      } catch {
        wire.disconnect() // protocol error
      }
    })
  }

  /** Takes the command's bytes from Node's pool. The library would allocate memory outside the heap for each. */
  override sendCommand(command: string | Uint8Array, ...payloads: Array<Uint8Array>): void {
    super.sendCommand(typeof command === "string" ? Buffer.from(command) : command, ...payloads)
  }

  #checkLiveness(wire: SocketTransport): void {
    const [oldest] = this.#pendingPings
    if (oldest !== undefined) this.#checksWithoutPong++
    const aheadBytes = oldest === undefined ? undefined : oldest.bytes - this.#ackedBytes
    if (this.#failureDetector.check(wire.readBytes, aheadBytes) === "dead") return this.disconnect()
    if (++this.#checks % PING_EVERY_CHECKS === 0 && oldest === undefined) this.#ping()
  }

  #ping(): void {
    this.flush().catch(() => undefined) // rejects on disconnect
  }
}

/**
 * Resolves a host name to its servers, in random order. Falls back to the previous result if the DNS lookup
 * fails or times out.
 */
async function resolveAddress(address: ServerAddress): Promise<ReadonlyArray<Endpoint>> {
  const resolving = address.resolve({ fn: lookUpAddresses, randomize: true }).catch(() => undefined)
  const tooLong = deferred<undefined>()
  const cancelTimeout = setStallTolerantTimeout(HANDSHAKE_TIMEOUT_MS, () => tooLong.resolve())
  const servers = (await Promise.race([resolving, tooLong])) ?? address.resolves ?? [address]
  cancelTimeout()
  return servers.map((server) => ({ address, server }))
}

async function lookUpAddresses(host: string): Promise<Array<string>> {
  return (await lookup(host, { all: true })).map(({ address }) => address)
}

/** Makes room for all of a message that has begun to arrive. The library would allocate thrice its size, in steps. */
function reserveMessage(parser: Parser): void {
  if (parser.msgBuf === undefined) return
  const whole = new DenoBuffer()
  whole.grow(parser.ma.size)
  whole.write(parser.msgBuf.bytes({ copy: false }))
  parser.msgBuf = whole
}

/** Returns the failure that says more about what to do, or the later one of two equals. */
function moreInformativeOf(earlier: DialFailure, later: DialFailure): DialFailure {
  return rankOf(later) >= rankOf(earlier) ? later : earlier
}

function rankOf({ cause, kind }: DialFailure): number {
  if (isMisconfiguration(cause)) return 4
  return isClosedPort(cause) ? 0 : { away: 1, late: 2, refused: 3 }[kind]
}

function failureKindOf(cause: unknown): DialFailure["kind"] {
  if (cause instanceof TimeoutError) return "away"
  return isLateLogin(cause) ? "late" : "refused"
}

/**
 * Connects and logs in to a NATS server. If all servers fail, closes every socket and rejects with the most
 * informative error: a wrong login or setting if there was one, and a closed port only if there was no other.
 */
export async function openReconnectingConnection(
  choice: ServerChoice,
  other?: ReconnectingConnection,
): Promise<{ readonly nats: NatsConnection; readonly line: ReconnectingConnection }> {
  const { servers, name, login } = choice
  const nats = Reflect.construct(NatsConnectionImpl, [
    { ...login.natsOptions, servers, name },
  ]) as NatsConnectionImpl // the constructor is private, and connect() would dial by itself
  const line = new ReconnectingConnection({ ...nats.options, ...choice }, nats, other)
  nats.protocol = line
  try {
    await line.dialLoop()
  } catch (cause) {
    line.end()
    throw cause
  }
  return { nats: nats as NatsConnection, line } // same cast as in the library's connect()
}
