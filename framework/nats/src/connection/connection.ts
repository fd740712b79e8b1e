import {
  AuthorizationError,
  createInbox,
  hasWsProtocol,
  type NatsConnection,
  PermissionViolationError,
  RequestError,
} from "@nats-io/transport-node"
import { parseServerAddresses } from "./addresses.ts"
import type { NatsKey } from "../auth/key.ts"
import { type ReconnectingConnection, openReconnectingConnection } from "./reconnecting-connection.ts"
import { toNatsLoginOptions, type LoginOptions } from "../auth/login.ts"
import { isSupportedServerVersion, SERVER_VERSION_MIN } from "../dev-server/server-version.mjs"

/**
 * The servers and credentials of a connection. Shared by `connect`, `host` and the administration functions.
 */
export interface ConnectionOptions extends LoginOptions {
  /** NATS server URLs, such as `"nats://127.0.0.1:4222"`, as an array or a comma-separated string. */
  readonly servers: string | ReadonlyArray<string>
  /** The JetStream domain that stores the logs. Default: that of the connected server. */
  readonly jetStreamDomain?: string
  /** The connection name shown in NATS server monitoring. */
  readonly name: string
}

/**
 * Callback that reports a missing NATS permission or a failed publish. To avoid repeated reports, it is
 * called only once for subjects that share their first three tokens.
 */
export type ForbiddenOperationListener = (detail: string, subject: string) => void

/**
 * A NATS connection that reconnects indefinitely. Messages published while it is down may be lost, so callers
 * must retry.
 */
export interface Connection extends AsyncDisposable {
  /** @internal The underlying connection of the NATS client library. */
  readonly nats: NatsConnection
  /** The key used to log in, if any. */
  readonly key: NatsKey | undefined
  /** The prefix of JetStream API subjects, without a final dot: `$JS.API`, or `$JS.<domain>.API`. */
  readonly jetStreamApi: string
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
  /** Subscribes to a subject. Returns a function that unsubscribes. */
  subscribe(subject: string, onMessage: (subject: string, bytes: Uint8Array) => void): () => void
  onReconnect(handler: () => void): () => void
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

  constructor(
    servers: string | ReadonlyArray<string>,
    detail: string,
    remedy = "Check that a NATS server is running at that address.",
    effect = "Nothing was sent.",
  ) {
    const list = typeof servers === "string" ? servers : servers.join(", ")
    super(`Cannot use NATS at ${list || "an empty address list"} (${detail}). ${effect} ${remedy}`)
    this.servers = list
    this.detail = detail
  }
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
  onForbidden: ForbiddenOperationListener = () => undefined,
  needs: "log" | "messages" = "log",
): Promise<Connection> {
  const { servers, name, prefersFirstServer = false } = options
  const addresses = [...parseServerAddresses(servers)]
  if (addresses.length === 0) throw new LogUnavailable(servers, "no server address was configured")
  if (hasWsProtocol({ servers: addresses }))
    throw new LogUnavailable(servers, "WebSocket URLs are not supported")
  const { key, login: who } = toNatsLoginOptions(options)
  const login = { ...who, servers: addresses, name, prefersFirstServer }
  let opened: { readonly nats: NatsConnection; readonly line: ReconnectingConnection }
  try {
    opened = await openReconnectingConnection(login)
  } catch (cause) {
    throw new LogUnavailable(
      servers,
      cause instanceof Error ? cause.message : String(cause),
      remedyFor(cause),
    )
  }
  const { nats } = opened
  const version = nats.info?.version
  try {
    if (version === undefined || !isSupportedServerVersion(version))
      throw new ServerTooOld(version ?? "(unknown version)")
    if (needs === "log") await checkJetStream({ nats })
  } catch (cause) {
    await nats.close()
    throw cause
  }
  return connectionOf(opened, { login, key }, onForbidden)
}

/**
 * Rejects with {@link LogUnavailable} if neither the connected server nor its cluster has JetStream enabled.
 */
export async function checkJetStream({ nats }: Pick<Connection, "nats">): Promise<void> {
  if (await hasJetStream(nats)) return
  const remedy = "Start nats-server with the -js flag."
  throw new LogUnavailable(nats.getServer(), "JetStream is not enabled on the server", remedy)
}

function remedyFor(cause: unknown): string | undefined {
  if (cause instanceof AuthorizationError)
    return "Check `user` and `password`, or use a `keyFile` that the servers know. Servers accept a new key only after a configuration reload."
  // The TCP reset can arrive before the TLS alert about the certificate.
  if (cause instanceof Error && /ECONNRESET|EPIPE/.test(cause.message))
    return "Check that a NATS server is running at that address. If the server requires a client certificate, set `tls.certFile`."
  return cause instanceof Error && /certificate/i.test(cause.message)
    ? "Renew the server's certificate, or trust its CA with `tls.caFile` or NODE_EXTRA_CA_CERTS. If the server requires a client certificate, set `tls.certFile`."
    : undefined
}

/**
 * Whether JetStream is available through this connection, either on the connected server or elsewhere in its
 * cluster.
 */
async function hasJetStream(nats: NatsConnection): Promise<boolean> {
  if (nats.info?.jetstream === true) return true
  try {
    await nats.request("$JS.API.STREAM.NAMES", "", { timeout: REQUEST_TIMEOUT_MS })
    return true
  } catch (cause) {
    // A timeout is inconclusive: the cluster may be electing a leader.
    return !(cause instanceof RequestError && cause.isNoResponders())
  }
}

const REQUEST_TIMEOUT_MS = 2000
const CLOSE_TIMEOUT_MS = 2000

interface Credentials {
  readonly login: Parameters<typeof openReconnectingConnection>[0]
  readonly key: NatsKey | undefined
}

function connectionOf(
  { nats, line }: { readonly nats: NatsConnection; readonly line: ReconnectingConnection },
  { login, key }: Credentials,
  onForbidden: ForbiddenOperationListener,
): Connection {
  const onReconnect = new Set<() => void>()
  let closing: Promise<void> | undefined
  const close = (): Promise<void> => (closing ??= disconnect(nats))
  void watchStatus(nats, onReconnect, onForbidden)
  const publish = publisherOn(nats, onForbidden)
  // The client library forgets the limit while it reconnects.
  let limit = nats.info?.max_payload ?? Number.POSITIVE_INFINITY
  const payloadBytesMax = (): number => (limit = nats.info?.max_payload ?? limit)
  return {
    nats,
    key,
    jetStreamApi: "$JS.API",
    get server() {
      return nats.info?.server_name
    },
    inbox: () => createInbox(login.inboxPrefix),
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
    onReconnect(handler) {
      onReconnect.add(handler)
      return () => void onReconnect.delete(handler)
    },
    switchServer() {
      if (!nats.isClosed() && !nats.isDraining()) line.switchServer()
    },
    preferGivenServer() {
      if (login.servers.length === 1) line.preferFirstServer()
    },
    openToOtherServer: async () =>
      connectionOf(await openReconnectingConnection(login, line), { login, key }, () => undefined),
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

/**
 * Returns the first three dot-separated tokens of a NATS subject. The later tokens are dropped because they
 * vary by client or inbox.
 */
function subjectPrefixOf(subject: string): string {
  return subject.split(".").slice(0, 3).join(".")
}

function subscribe(
  nats: NatsConnection,
  subject: string,
  onMessage: Parameters<Connection["subscribe"]>[1],
): () => void {
  // Anyone who may read a log can have its entries delivered to any subject, bypassing publish permissions.
  // Such entries keep their original subject, so filter on it.
  const [start = ""] = subject.split(/[*>]/)
  const subscription = nats.subscribe(subject, {
    callback: (error, message) => {
      if (error === null && message.subject.startsWith(start))
        runIsolated(() => onMessage(message.subject, message.data))
    },
  })
  return () => {
    if (!nats.isClosed()) subscription.unsubscribe()
  }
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

async function watchStatus(
  nats: NatsConnection,
  onReconnect: ReadonlySet<() => void>,
  onForbidden: ForbiddenOperationListener,
): Promise<void> {
  const reported = new Set<string>()
  for await (const status of nats.status()) {
    if (status.type === "reconnect") for (const handler of onReconnect) handler()
    if (status.type !== "error" || !(status.error instanceof PermissionViolationError)) continue
    const { operation, subject } = status.error
    const kind = `${operation} ${subjectPrefixOf(subject)}`
    if (reported.has(kind)) continue
    reported.add(kind)
    const what = operation === "publish" ? "publish to" : "subscribe to"
    runIsolated(() => onForbidden(`this NATS user has no permission to ${what} ${subject}`, subject))
  }
}
