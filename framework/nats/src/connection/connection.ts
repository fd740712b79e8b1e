import {
  createInbox,
  hasWsProtocol,
  type NatsConnection,
  PermissionViolationError,
  RequestError,
} from "@nats-io/transport-node"
import { parseServerAddresses } from "./addresses.ts"
import type { NatsKey } from "../auth/key.ts"
import { type ReconnectingConnection, openReconnectingConnection } from "./reconnecting-connection.ts"
import { isMisconfiguration, remedyFor } from "./rejection.ts"
import type { GreetingTimes } from "./slow-server.ts"
import { Login, type LoginOptions } from "../auth/login.ts"
import { isUsableServerVersion, SERVER_VERSION_MIN } from "./supported-version.mjs"

/**
 * The servers and credentials of a connection. Shared by `connect`, `host` and the administration functions.
 */
export interface ConnectionOptions extends LoginOptions {
  /**
   * NATS server URLs, such as `"nats://127.0.0.1:4222"`, as an array or a comma-separated string. `tls://` requires
   * TLS. A user and password in a URL are ignored.
   */
  readonly servers: string | ReadonlyArray<string>
  /** The JetStream domain that stores the logs. Default: that of the connected server. */
  readonly jetStreamDomain?: string
  /** The connection name shown in NATS server monitoring. */
  readonly name: string
}

/**
 * Callback that reports a missing NATS permission or a failed publish. To avoid repeated reports, it is
 * called only once for subjects that share their first three tokens. It also reports a login that fails at a
 * reconnect, with the subject `CONNECT`.
 */
type ForbiddenOperationListener = (detail: string, subject: string) => void

/**
 * A NATS connection that reconnects indefinitely. Messages published while it is down may be lost, so callers
 * must retry.
 */
export interface Connection extends AsyncDisposable {
  /** @internal The underlying connection of the NATS client library. */
  readonly nats: NatsConnection
  /** The key that signs messages, if any. */
  readonly key: NatsKey | undefined
  /** The JetStream domain that stores the logs, if the options name one. */
  readonly jetStreamDomain: string | undefined
  /** The prefix of JetStream API subjects, without a final dot: `$JS.API`, or `$JS.<domain>.API`. */
  readonly jetStreamApi: string
  /** The NATS account, as the connected server names it. Known after the first round trip. */
  readonly account: string | undefined
  /** The name of the current server, or of the last one while disconnected. */
  readonly server: string | undefined
  /** Returns a new, unique subject on which this connection may receive replies. */
  inbox(): string
  /** The `max_payload` of the current or last server. May change after a reconnect. */
  readonly payloadBytesMax: number
  /**
   * Publishes a message over core NATS, with at-most-once delivery. Never throws: a message that cannot be
   * sent is dropped, and the failure is reported to the connection's listener.
   */
  publish(subject: string, bytes: Uint8Array, options?: { readonly reply: string }): void
  /**
   * Like `publish`, but drops a large message while the connection is congested. Use it for replies, which
   * the requester can request again.
   */
  publishUnlessCongested(subject: string, bytes: Uint8Array): void
  /**
   * True if so much outgoing data is unacknowledged that the process should stop answering requests.
   * Answering could grow the backlog quickly, because a request of a few bytes can trigger a reply of
   * megabytes.
   */
  readonly isCongested: boolean
  /**
   * Subscribes to a subject. Returns a function that unsubscribes. Its `drain` unsubscribes too, but still
   * delivers the messages that the server has already sent. It stays pending while the server is unreachable.
   */
  subscribe(
    subject: string,
    onMessage: (subject: string, bytes: Uint8Array) => void,
  ): (() => void) & { readonly drain: () => Promise<void> }
  onReconnect(handler: () => void): () => void
  /** Calls `handler` when the server announces that another server has joined or left its cluster. */
  onClusterChange(handler: () => void): () => void
  /**
   * Reconnects to a different server, if one is known. Use it when the current server is reachable but
   * requests make no progress, for example because it is partitioned from its peers. In-flight messages are
   * lost, as on any reconnect.
   */
  switchServer(): void
  /**
   * If exactly one address was configured, switches back to that server whenever it becomes available again.
   */
  preferGivenServer(): void
  /**
   * Opens a separate connection to a different server with the same credentials. Rejects if no other server
   * is reachable.
   */
  openToOtherServer(): Promise<Connection>
  /** @internal Times how long the servers take to greet a new socket. That needs their processors, but not their disks. */
  timeGreetings(): Promise<GreetingTimes>
  /**
   * True if incoming messages are delayed because the connection is backlogged or dead. While this is true, a
   * lack of messages does not show that the log is unavailable.
   */
  readonly isLagging: boolean
  /**
   * The time up to which this client is believed to have received everything that the server queued for it.
   * Equals the current time unless the connection is lagging. Uses the `performance.now()` clock.
   */
  readonly receivedUpToMs: number
  readonly closed: Promise<void>
  /**
   * The reason why reachable NATS servers reject this connection, such as a wrong password or a bad
   * certificate. Undefined if they do not reject it. The connection keeps trying to reconnect in either case.
   */
  readonly refusal: string | undefined
  /** True while the cause of `refusal` is that the servers reject the credentials, such as a retired key. */
  readonly isRejected: boolean
  flush(): Promise<void>
  /**
   * Flushes buffered messages and disconnects. Takes at most two seconds, even if the server is unreachable.
   */
  close(): Promise<void>
}

/** The connection is congested once this many published bytes have not been acknowledged by the server. */
const CONGESTION_BYTES = 64 * 1024 * 1024
/** Replies of at least this size are dropped while the connection is congested. */
const LARGE_REPLY_BYTES_MIN = 64 * 1024

/**
 * NATS or JetStream could not be reached or used at the given addresses.
 *
 * Effect: No command was sent. If an administrative change may have taken effect, the message says so.
 *
 * Remedy: Check the addresses and credentials, and that the servers run with JetStream. Then try again.
 */
export class LogUnavailable extends Error {
  readonly _tag = "LogUnavailable"
  override readonly name = "LogUnavailable"
  /** The addresses that were tried, separated by commas. */
  readonly servers: string
  /** The underlying failure. */
  readonly detail: string
  /** True if waiting cannot help, because an address, the login, a permission or a setting is wrong. */
  readonly isRefused: boolean

  constructor(
    servers: string | ReadonlyArray<string>,
    detail: string,
    remedy = "Check that a NATS server is running at that address.",
    effect = "Nothing was sent.",
    { isRefused = false } = {},
  ) {
    const list = parseServerAddresses(servers).join(", ") // without passwords
    super(`Cannot use NATS at ${list || "an empty address list"} (${detail}). ${effect} ${remedy}`)
    this.servers = list
    this.detail = detail
    this.isRefused = isRefused
  }
}

function refusedError(
  servers: string | ReadonlyArray<string>,
  detail: string,
  remedy?: string,
): LogUnavailable {
  return new LogUnavailable(servers, detail, remedy, undefined, { isRefused: true })
}

/**
 * The nats-server version is older than the minimum that Lockstep supports.
 *
 * Effect: Nothing was sent.
 *
 * Remedy: Upgrade nats-server to the version in `needed`, or newer.
 */
export class ServerTooOld extends Error {
  readonly _tag = "ServerTooOld"
  override readonly name = "ServerTooOld"
  /** The server's version. */
  readonly found: string
  /** The minimum supported version. */
  readonly needed: string

  constructor(found: string) {
    super(
      `nats-server ${found} is too old. Upgrade to ${SERVER_VERSION_MIN} or newer: older versions ignore settings that the log relies on, or lose streams. Nothing was sent.`,
    )
    this.found = found
    this.needed = SERVER_VERSION_MIN
  }
}

/**
 * Connects to NATS. With `needs` set to `"messages"`, also accepts a server that cannot reach JetStream.
 * Rejects with {@link LogUnavailable} or {@link ServerTooOld}.
 */
export async function openConnection(
  options: ConnectionOptions & { readonly prefersFirstServer?: boolean },
  onForbidden: ForbiddenOperationListener = warnOfLoginProblem,
  needs: "log" | "messages" = "log",
): Promise<Connection> {
  const { servers, name, jetStreamDomain, prefersFirstServer = false } = options
  const addresses = [...parseServerAddresses(servers)]
  if (addresses.length === 0) throw refusedError(servers, "no server address was configured")
  if (hasWsProtocol({ servers: addresses }))
    throw refusedError(servers, "WebSocket URLs are not supported", "Use the server's nats:// address.")
  if (jetStreamDomain !== undefined && !/^[^\s.*>]+$/.test(jetStreamDomain))
    throw new TypeError(
      `jetStreamDomain must be a name without spaces, dots or wildcards, not ${JSON.stringify(jetStreamDomain)}. Nothing was sent.`,
    )
  const needsTls = options.tls === undefined && addresses.some((address) => /^tls:/i.test(address))
  const login = new Login(needsTls ? { ...options, tls: {} } : options)
  const choice = { login, servers: addresses, name, prefersFirstServer }
  let opened: { readonly nats: NatsConnection; readonly line: ReconnectingConnection }
  try {
    opened = await openReconnectingConnection(choice)
  } catch (cause) {
    throw new LogUnavailable(
      servers,
      cause instanceof Error ? cause.message : String(cause),
      remedyFor(cause, login),
      undefined,
      { isRefused: isMisconfiguration(cause) },
    )
  }
  const { nats } = opened
  const version = nats.info?.version
  try {
    if (version === undefined || !isUsableServerVersion(version))
      throw new ServerTooOld(version ?? "(unknown version)")
    if (needs === "log") await checkJetStream({ nats, jetStreamDomain })
  } catch (cause) {
    await nats.close()
    throw cause
  }
  return connectionOf(opened, { choice, jetStreamDomain }, onForbidden)
}

const LOGIN_SUBJECT = "CONNECT"

/** A process without a listener, such as a caller, still has to learn that its key is unusable. */
function warnOfLoginProblem(detail: string, subject: string): void {
  if (subject === LOGIN_SUBJECT) process.emitWarning(detail, "LockstepWarning")
}

/**
 * Rejects with {@link LogUnavailable} if neither the connected server nor its cluster has JetStream enabled.
 */
export async function checkJetStream({
  nats,
  jetStreamDomain,
}: Pick<Connection, "nats" | "jetStreamDomain">): Promise<void> {
  if (await hasJetStream(nats, jetStreamDomain)) return
  if (jetStreamDomain !== undefined) {
    const remedy = "Check the domain's name, and that the server is linked to that domain."
    throw refusedError(nats.getServer(), `no server of JetStream domain ${jetStreamDomain} responds`, remedy)
  }
  const remedy = "Start nats-server with the -js flag."
  throw refusedError(nats.getServer(), "JetStream is not enabled on the server", remedy)
}

function jetStreamApiOf(domain: string | undefined): string {
  return domain === undefined ? "$JS.API" : `$JS.${domain}.API`
}

/**
 * Whether JetStream is available through this connection, either on the connected server or elsewhere in its
 * cluster.
 */
async function hasJetStream(nats: NatsConnection, domain: string | undefined): Promise<boolean> {
  if (nats.info?.jetstream === true && domain === undefined) return true
  try {
    await nats.request(`${jetStreamApiOf(domain)}.STREAM.NAMES`, "", { timeout: REQUEST_TIMEOUT_MS })
    return true
  } catch (cause) {
    // A timeout is inconclusive: the cluster may be electing a leader.
    return !(cause instanceof RequestError && cause.isNoResponders())
  }
}

const REQUEST_TIMEOUT_MS = 2000
const CLOSE_TIMEOUT_MS = 2000

interface Destination {
  readonly choice: Parameters<typeof openReconnectingConnection>[0]
  readonly jetStreamDomain: string | undefined
}

function connectionOf(
  { nats, line }: { readonly nats: NatsConnection; readonly line: ReconnectingConnection },
  destination: Destination,
  onForbidden: ForbiddenOperationListener,
): Connection {
  const { choice, jetStreamDomain } = destination
  let closing: Promise<void> | undefined
  const close = (): Promise<void> => (closing ??= disconnect(nats))
  const publish = publisherOn(nats, onForbidden)
  // The client library forgets the limit while it reconnects.
  let limit = nats.info?.max_payload ?? Number.POSITIVE_INFINITY
  const payloadBytesMax = (): number => (limit = nats.info?.max_payload ?? limit)
  return {
    nats,
    ...watchStatus(nats, line, onForbidden),
    key: choice.login.key,
    jetStreamDomain,
    jetStreamApi: jetStreamApiOf(jetStreamDomain),
    get account() {
      return line.account
    },
    get server() {
      return nats.info?.server_name
    },
    inbox: () => createInbox(choice.login.natsOptions.inboxPrefix),
    get payloadBytesMax() {
      return payloadBytesMax()
    },
    publish,
    publishUnlessCongested(subject, bytes) {
      // With a small `max_payload`, the fragments of a large reply must still count as large.
      const isShort = bytes.length < Math.min(LARGE_REPLY_BYTES_MIN, payloadBytesMax() / 4)
      if (isShort || line.unackedBytes < CONGESTION_BYTES) publish(subject, bytes)
    },
    get isCongested() {
      return line.unackedBytes >= CONGESTION_BYTES
    },
    subscribe: (subject, onMessage) => subscribe(nats, subject, onMessage),
    switchServer: () => (nats.isClosed() || nats.isDraining() ? undefined : line.switchServer()),
    preferGivenServer: () => (choice.servers.length === 1 ? line.preferFirstServer() : undefined),
    openToOtherServer: async () =>
      connectionOf(await openReconnectingConnection(choice, line), destination, () => undefined),
    timeGreetings: () => line.timeGreetings(),
    get isLagging() {
      return line.isLagging
    },
    get receivedUpToMs() {
      return line.receivedUpToMs
    },
    closed: nats.closed().then(() => undefined),
    get refusal() {
      return line.refusal
    },
    get isRejected() {
      return line.isRejected
    },
    flush: () => nats.flush(),
    [Symbol.asyncDispose]: close,
    close,
  }
}

function publisherOn(nats: NatsConnection, onForbidden: ForbiddenOperationListener): Connection["publish"] {
  const reported = new Set<string>()
  return (subject, bytes, options) => {
    try {
      if (!nats.isClosed()) nats.publish(subject, bytes, options)
    } catch (cause) {
      if (nats.isDraining() || reported.has(subjectPrefixOf(subject))) return
      reported.add(subjectPrefixOf(subject))
      const detail = `could not publish a message of ${bytes.length} bytes to subject ${subject}, so the message was dropped: ${String(cause)}`
      runIsolated(() => onForbidden(detail, subject))
    }
  }
}

/** Returns the leading tokens of a NATS subject. The later tokens vary by client or inbox. */
function subjectPrefixOf(subject: string): string {
  return subject
    .split(".")
    .slice(0, subject.startsWith("_INBOX.") ? 2 : 3)
    .join(".")
}

function subscribe(
  nats: NatsConnection,
  subject: string,
  onMessage: Parameters<Connection["subscribe"]>[1],
): ReturnType<Connection["subscribe"]> {
  // Anyone who may read a log can have its entries delivered to any subject, bypassing publish permissions.
  // Such entries keep their original subject, so filter on it.
  const [start = ""] = subject.split(/[*>]/)
  const subscription = nats.subscribe(subject, {
    callback: (error, message) => {
      if (error === null && message.subject.startsWith(start))
        runIsolated(() => onMessage(message.subject, message.data))
    },
  })
  const unsubscribe = (): void => {
    if (!nats.isClosed()) subscription.unsubscribe()
  }
  // `drain` rejects only if the subscription has already ended
  return Object.assign(unsubscribe, { drain: () => subscription.drain().catch(() => undefined) })
}

async function disconnect(nats: NatsConnection): Promise<void> {
  if (nats.isClosed()) return
  const giveUp = setTimeout(() => void nats.close(), CLOSE_TIMEOUT_MS)
  try {
    // `drain()` never settles if the connection closes in the meantime.
    await Promise.race([nats.drain(), nats.closed()])
  } catch {
    await nats.close() // draining fails while reconnecting
  } finally {
    clearTimeout(giveUp)
  }
}

/**
 * Runs a handler. If the handler throws, rethrows the error in a microtask, where it becomes an uncaught
 * exception. An error thrown directly would stop the NATS client library's read loop.
 */
function runIsolated(handle: () => void): void {
  try {
    handle()
  } catch (cause) {
    queueMicrotask(() => {
      throw cause
    })
  }
}

function watchStatus(
  nats: NatsConnection,
  line: ReconnectingConnection,
  onForbidden: ForbiddenOperationListener,
): Pick<Connection, "onReconnect" | "onClusterChange"> {
  const handlers = { reconnect: new Set<() => void>(), update: new Set<() => void>() }
  const [operations, loginProblems] = [new Set<string>(), new Set<string>()]
  line.onLoginProblem = (detail) => {
    if (addIfNew(loginProblems, detail)) runIsolated(() => onForbidden(detail, LOGIN_SUBJECT))
  }
  handlers.reconnect.add(() => loginProblems.clear())
  void (async () => {
    for await (const status of nats.status()) {
      if (status.type === "ldm") void line.leaveLameDuck()
      if (status.type === "reconnect" || status.type === "update")
        for (const handler of handlers[status.type]) handler()
      if (status.type !== "error" || !(status.error instanceof PermissionViolationError)) continue
      const { operation, subject } = status.error
      const what = operation === "publish" ? "publish to" : "subscribe to"
      const withoutDomain = subject.replace(/^\$JS\.[^.]+\.API\./, "$JS.API.")
      const detail = `this NATS user has no permission to ${what} ${subject}`
      if (addIfNew(operations, `${operation} ${subjectPrefixOf(withoutDomain)}`))
        runIsolated(() => onForbidden(detail, withoutDomain))
    }
  })()
  return {
    onReconnect: (handler) => register(handlers.reconnect, handler),
    onClusterChange: (handler) => register(handlers.update, handler),
  }
}

/** Adds `kind` to the set, and returns whether it was missing. */
function addIfNew(reported: Set<string>, kind: string): boolean {
  return reported.size < reported.add(kind).size
}

function register(handlers: Set<() => void>, handler: () => void): () => void {
  handlers.add(handler)
  return () => void handlers.delete(handler)
}
