import {
  AuthorizationError,
  createInbox,
  hasWsProtocol,
  type NatsConnection,
  PermissionViolationError,
  RequestError,
} from "@nats-io/transport-node"
import { addressesIn } from "./addresses.ts"
import type { Key } from "../auth/key.ts"
import { type Line, openLine } from "./line.ts"
import { loginOf, type LoginOptions } from "../auth/login.ts"
import { isNewEnough, SERVER_VERSION_MIN } from "../dev-server/server-version.mjs"

export interface ConnectionOptions extends LoginOptions {
  /** NATS servers, such as `"nats://127.0.0.1:4222"`: a list, or one text with commas. */
  readonly servers: string | ReadonlyArray<string>
  /** Shown in the servers' connection lists. */
  readonly name: string
}

/** Told, once for each kind of subject, if a permission is missing or a publish fails. The message is lost. */
export type ForbiddenListener = (detail: string, subject: string) => void

/** A connection that reconnects for ever. What is published while it is down is lost: callers send again. */
export interface Connection extends AsyncDisposable {
  /** @internal The client library's own connection. */
  readonly nats: NatsConnection
  /** What it was opened with. */
  readonly key: Key | undefined
  /** The name of the server that it is connected to, or was last. */
  readonly server: string | undefined
  /** A new subject on which it may be answered. */
  inbox(): string
  /** The `max_payload` of its current or last server. It may change at a reconnection. */
  readonly payloadBytesMax: number
  /** Core NATS: at most once. Never throws: a message that cannot be sent is dropped and reported. */
  publish(subject: string, bytes: Uint8Array, options?: { readonly reply: string }): void
  /** The same for an answer. A long one is lost where the connection is congested: whoever needs it asks again. */
  offer(subject: string, bytes: Uint8Array): void
  /**
   * So much of what was published is still here, and not with the server, that nobody should be told more on request: who asks pays a few bytes for an
   * answer of megabytes.
   */
  readonly isCongested: boolean
  /** Returns the function that unsubscribes. */
  subscribe(subject: string, onMessage: (subject: string, bytes: Uint8Array) => void): () => void
  onReconnect(handler: () => void): () => void
  /**
   * Goes to another server, where more than one is known: this one answers, and what is asked of it leads to nothing. One that was
   * cut off from its peers is like that. What is on the way is lost, as at any reconnection.
   */
  leave(): void
  /** If it was given one address only, it returns there from now on whenever that server is back. */
  preferGivenServer(): void
  /** A connection of its own to another server, as the same user. Rejects where no other is there. */
  beside(): Promise<Connection>
  /** What the server says comes late, because the line is busy with what was sent before, or dead: its silence says nothing of the log. */
  readonly isLate: boolean
  /** All that the server had for us by then is here, as far as is known; on `performance`'s clock. */
  readonly heardMs: number
  readonly closed: Promise<void>
  /** Why the servers cannot be used any more, such as a password or a certificate, while they are there: it tries again all the same. */
  readonly refusal: string | undefined
  flush(): Promise<void>
  /** Sends what is buffered and disconnects: within two seconds, even if the server is gone. */
  close(): Promise<void>
}

/** Bytes that may have been published and not be with the server before a connection is congested. */
const WAITING_BYTES_MAX = 64 * 1024 * 1024
/** An answer is long from so many bytes on. */
const LONG_BYTES_MIN = 64 * 1024

/** No server answered at these addresses. Nothing was sent. */
export class LogUnavailable extends Error {
  readonly _tag = "LogUnavailable"
  override readonly name = "LogUnavailable"
  readonly servers: string
  readonly detail: string

  constructor(
    servers: string | ReadonlyArray<string>,
    detail: string,
    remedy = "Check that one runs there.",
  ) {
    const list = typeof servers === "string" ? servers : servers.join(", ")
    super(`no NATS server could be used at ${list || "no address"} (${detail}); nothing was sent. ${remedy}`)
    this.servers = list
    this.detail = detail
  }
}

/** The server is older than what the log relies on. Nothing was sent. */
export class ServerTooOld extends Error {
  readonly _tag = "ServerTooOld"
  override readonly name = "ServerTooOld"
  readonly found: string
  readonly needed: string

  constructor(found: string) {
    super(
      `nats-server ${found} is too old: ${SERVER_VERSION_MIN} or newer is needed, because older ones ignore settings that the log relies on, or lose streams. Nothing was sent.`,
    )
    this.found = found
    this.needed = SERVER_VERSION_MIN
  }
}

/**
 * Rejects with {@link LogUnavailable} or {@link ServerTooOld}. `"messages"`: whoever can do without the log connects to a server that cannot reach JetStream, too.
 */
export async function openConnection(
  options: ConnectionOptions & { readonly prefersFirstServer?: boolean },
  onForbidden: ForbiddenListener = () => undefined,
  needs: "log" | "messages" = "log",
): Promise<Connection> {
  const { servers, name, prefersFirstServer = false } = options
  const addresses = [...addressesIn(servers)]
  if (addresses.length === 0) throw new LogUnavailable(servers, "no server was named")
  if (hasWsProtocol({ servers: addresses }))
    throw new LogUnavailable(servers, "web sockets are not supported")
  const { key, login: who } = loginOf(options)
  const login = { ...who, servers: addresses, name, prefersFirstServer }
  let opened: { readonly nats: NatsConnection; readonly line: Line }
  try {
    opened = await openLine(login)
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
    if (version === undefined || !isNewEnough(version))
      throw new ServerTooOld(version ?? "of an unknown version")
    if (needs === "log") await checkServesLogs({ nats })
  } catch (cause) {
    await nats.close()
    throw cause
  }
  return connectionOf(opened, { login, key }, onForbidden)
}

/** Rejects with {@link LogUnavailable} where nobody here has JetStream. */
export async function checkServesLogs({ nats }: Pick<Connection, "nats">): Promise<void> {
  if (await servesLogs(nats)) return
  const remedy = "Start it with JetStream: -js."
  throw new LogUnavailable(nats.getServer(), "the server runs without JetStream", remedy)
}

function remedyFor(cause: unknown): string | undefined {
  if (cause instanceof AuthorizationError)
    return "Give the right `user` and `password`. Or a `keyFile` that the servers know: they learn of a new key at a reload."
  // the reset may overtake the alert that names the certificate
  if (cause instanceof Error && /ECONNRESET|EPIPE/.test(cause.message))
    return "Check that one runs there. If it asks for a certificate, give `tls.certFile`."
  return cause instanceof Error && /certificate/i.test(cause.message)
    ? "Renew the server's certificate, or trust who signed it: `tls.caFile` or NODE_EXTRA_CA_CERTS names a file. Where it asks for yours, give `tls.certFile`."
    : undefined
}

/** Whether it has JetStream, or is in a cluster with servers that have: whoever is connected to one may use the others. */
async function servesLogs(nats: NatsConnection): Promise<boolean> {
  if (nats.info?.jetstream === true) return true
  try {
    await nats.request("$JS.API.STREAM.NAMES", "", { timeout: ANSWER_MS_MAX })
    return true
  } catch (cause) {
    // a cluster that is electing says nothing yet
    return !(cause instanceof RequestError && cause.isNoResponders())
  }
}

const ANSWER_MS_MAX = 2000
const CLOSE_MS_MAX = 2000

function connectionOf(
  { nats, line }: { readonly nats: NatsConnection; readonly line: Line },
  { login, key }: { readonly login: Parameters<typeof openLine>[0]; readonly key: Key | undefined },
  onForbidden: ForbiddenListener,
): Connection {
  const onReconnect = new Set<() => void>()
  let closing: Promise<void> | undefined
  void watch(nats, onReconnect, onForbidden)
  const publish = publisherOn(nats, onForbidden)
  // The client library forgets the limit while it reconnects.
  let limit = nats.info?.max_payload ?? Number.POSITIVE_INFINITY
  const payloadBytesMax = (): number => (limit = nats.info?.max_payload ?? limit)
  return {
    nats,
    key,
    get server() {
      return nats.info?.server_name
    },
    inbox: () => createInbox(login.inboxPrefix),
    get payloadBytesMax() {
      return payloadBytesMax()
    },
    publish,
    offer(subject, bytes) {
      // The fragments of a long answer are long too, however small the server makes them.
      const isShort = bytes.length < Math.min(LONG_BYTES_MIN, payloadBytesMax() / 4)
      if (isShort || line.waitingBytes < WAITING_BYTES_MAX) publish(subject, bytes)
    },
    get isCongested() {
      return line.waitingBytes >= WAITING_BYTES_MAX
    },
    subscribe: (subject, onMessage) => subscribe(nats, subject, onMessage),
    onReconnect(handler) {
      onReconnect.add(handler)
      return () => void onReconnect.delete(handler)
    },
    leave() {
      if (!nats.isClosed() && !nats.isDraining()) line.leave()
    },
    preferGivenServer() {
      if (login.servers.length === 1) line.preferFirstServer()
    },
    beside: async () => connectionOf(await openLine(login, line), { login, key }, () => undefined),
    get isLate() {
      return line.isLate
    },
    get heardMs() {
      return line.heardMs
    },
    closed: nats.closed().then(() => undefined),
    get refusal() {
      return line.refusal
    },
    flush: () => nats.flush(),
    [Symbol.asyncDispose]: close,
    close,
  }

  function close(): Promise<void> {
    closing ??= disconnect(nats)
    return closing
  }
}

function publisherOn(nats: NatsConnection, onForbidden: ForbiddenListener): Connection["publish"] {
  const reported = new Set<string>()
  return (subject, bytes, options) => {
    try {
      if (!nats.isClosed()) nats.publish(subject, bytes, options)
    } catch (cause) {
      if (nats.isDraining() || reported.has(kindOf(subject))) return
      reported.add(kindOf(subject))
      const detail = `a message of ${bytes.length} bytes on ${subject} was dropped: ${String(cause)}`
      apart(() => onForbidden(detail, subject))
    }
  }
}

/** A subject without its last parts, which differ for each client or inbox. */
function kindOf(subject: string): string {
  return subject.split(".").slice(0, 3).join(".")
}

function subscribe(
  nats: NatsConnection,
  subject: string,
  onMessage: Parameters<Connection["subscribe"]>[1],
): () => void {
  // whoever may read a log can have its entries delivered to any subject, past all permissions: they come under their own
  const [start = ""] = subject.split(/[*>]/)
  const subscription = nats.subscribe(subject, {
    callback: (error, message) => {
      if (error === null && message.subject.startsWith(start))
        apart(() => onMessage(message.subject, message.data))
    },
  })
  return () => {
    if (!nats.isClosed()) subscription.unsubscribe()
  }
}

async function disconnect(nats: NatsConnection): Promise<void> {
  if (nats.isClosed()) return
  const giveUp = setTimeout(() => void nats.close(), CLOSE_MS_MAX)
  try {
    // where it is closed meanwhile, the client library never says that it is drained
    await Promise.race([nats.drain(), nats.closed()])
  } catch {
    await nats.close() // it was reconnecting: there is nothing to drain into
  } finally {
    clearTimeout(giveUp)
  }
}

/** What a handler throws would end the client library's read loop: it becomes an uncaught exception of the process instead. */
function apart(handle: () => void): void {
  try {
    handle()
  } catch (cause) {
    queueMicrotask(() => {
      throw cause
    })
  }
}

async function watch(
  nats: NatsConnection,
  onReconnect: ReadonlySet<() => void>,
  onForbidden: ForbiddenListener,
): Promise<void> {
  const told = new Set<string>()
  for await (const status of nats.status()) {
    if (status.type === "reconnect") for (const handler of onReconnect) handler()
    if (status.type !== "error" || !(status.error instanceof PermissionViolationError)) continue
    const { operation, subject } = status.error
    const kind = `${operation} ${kindOf(subject)}`
    if (told.has(kind)) continue
    told.add(kind)
    const what = operation === "publish" ? "publish on" : "subscribe to"
    apart(() => onForbidden(`this user may not ${what} ${subject}`, subject))
  }
}
