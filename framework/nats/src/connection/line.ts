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

/** After so many bytes the server is asked whether it has them. */
const ASK_BYTES = 128 * 1024
/** The server is asked after so many looks where nothing is on the way. */
const ASK_LOOKS = 1000 / LOOK_MS
/** An answer is late after so many looks. */
const LATE_LOOKS = 2
/** So much may wait for a server that has not let us in yet. */
const WAITING_BYTES_MAX = 1024 * 1024
/** Between two rounds of all servers, milliseconds. */
const ROUND_MS = 100
/** The same while they refuse this user: each refusal is a line in their logs. */
const REFUSED_MS_MAX = 5000
/** A first connection is tried so often while this thread is too busy to log in. */
const BUSY_ROUNDS_MAX = 10
/** Between two probes of the preferred server. It doubles while that server greets but cannot be used. */
const PROBE_MS = 1000
const PROBE_MS_MAX = 60_000

interface Given {
  readonly servers: Array<string>
  readonly prefersFirstServer?: boolean
}

/** Where a server may be, and the address that led there. */
interface Door {
  readonly address: Address
  readonly server: Server
}

/** Why a server could not be used. */
interface Failure {
  readonly cause: unknown
  /**
   * `"refused"`: it was there, and said no, or what it said of itself is not to be trusted. `"late"`: it waited for our login, and this thread was busy. `"away"`: all else.
   */
  readonly kind: "refused" | "late" | "away"
}

/**
 * The client library's connection, with a judgement of its own about which servers to go to, and when to give one up. The library's goes by the clock on the wall,
 * takes a busy server for a dead one, and waits for a dead one to read.
 */
export class Line extends ProtocolHandler {
  readonly #addresses: Addresses
  readonly #pulse = new Pulse()
  readonly #ending = new AbortController()
  #wire: Wire | undefined
  #looking: NodeJS.Timeout | undefined
  #looks = 0
  /** For each question to the server that is open, how much was published before it, and when it was asked. */
  #questions: Array<{ readonly bytes: number; readonly askedMs: number }> = []
  /** When the last one was asked that is answered. */
  #heardMs = 0
  /** How much the server has. */
  #arrivedBytes = 0
  #lateLooks = 0
  /** The id of the server that is not to be used at all. */
  readonly #besides: string | undefined
  /** The id of the server that was left. */
  #left: string | undefined
  #refusal: string | undefined

  /** `beside`: a line to another server than that one's. */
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

  /** Why the servers cannot be used, while they are there and cannot be. */
  get refusal(): string | undefined {
    return this.#refusal
  }

  /** What was published, and is not with the server as far as we know. */
  get waitingBytes(): number {
    return this.outBytes - this.#arrivedBytes
  }

  /** What the server says comes late: the line carries what was sent before, or nobody is there. */
  get isLate(): boolean {
    // a part of a message is here
    return this.#lateLooks >= LATE_LOOKS || this.parser.msgBuf !== undefined
  }

  /** All that the server had for us by then is here, as far as we know; on `performance`'s clock. Servers answer in their order. */
  get heardMs(): number {
    return this.isLate ? this.#heardMs : performance.now()
  }

  /** Goes to another server, where another address is known. */
  leave(): void {
    if (!this.connected || this.addresses.known.length < 2) return
    this.#left = this.info?.server_id
    void this.reconnect()
  }

  /** From now on it uses other servers only while the first given one is away. */
  preferFirstServer(): void {
    if (this.#addresses.prefersFirst) return
    this.#addresses.prefersFirst = true
    this.#keepReturning().catch(() => undefined) // it rejects when the line ends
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

  /** Leaves nothing open. */
  end(): void {
    this.#ending.abort()
    clearInterval(this.#looking)
    this.#wire?.discard()
  }

  /** Until a server lets us in; at the first time only until all were asked. */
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

  /** Asks each server once. Returns the most telling of what went wrong, or undefined where one let us in. */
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
        // nobody else is there: the one that was left, and those that were announced until lately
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

  /** Reconnects if another server than the current one greets at this address. Returns whether it did. */
  async #returnTo(address: Address): Promise<boolean> {
    const servers = (await doorsOf(address)).map(({ server }) => server)
    const { greeting } = await firstToGreet(servers, () => true, this.#ending.signal)
    greeting?.socket.destroy()
    if (greeting === undefined || !this.connected) return false
    const isElsewhere = greeting.info.server_id !== this.info?.server_id
    if (isElsewhere) void this.reconnect()
    else this.#enter(address) // the same server, reached by an address that it announced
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
    // the library's own first question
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
    this.#ask() // and so sends what was published meanwhile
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
      wire.disconnect() // what it says is not understood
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
    this.flush().catch(() => undefined) // at a disconnection nothing waits any more
  }
}

/** A name may stand for several servers. One that cannot be looked up now stands for those of the last time. */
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
    ? `the servers refuse this user: ${detail}`
    : `the servers cannot be used: ${detail}`
}

/** Rejects with what the most telling server said, or with what became of the last address. Nothing is left open then. */
export async function openLine(
  options: ConnectionOptions & Given,
  beside?: Line,
): Promise<{ readonly nats: NatsConnection; readonly line: Line }> {
  const nats = Reflect.construct(NatsConnectionImpl, [options]) as NatsConnectionImpl // private to its connect(), which would make a connection of its own
  const { servers, prefersFirstServer = false } = options
  const line = new Line({ ...nats.options, servers, prefersFirstServer }, nats, beside)
  nats.protocol = line
  try {
    await line.dialLoop()
  } catch (cause) {
    line.end()
    throw cause
  }
  return { nats: nats as NatsConnection, line } // as the library's connect() says
}
