import {
  AuthorizationError,
  ProtocolError,
  TimeoutError,
  UserAuthenticationExpiredError,
} from "@nats-io/transport-node"
import type { Login } from "../auth/login.ts"

/** The client requires TLS, and the server's INFO line does not offer it. */
export class TlsUnavailable extends Error {
  constructor() {
    super("server does not support 'tls'")
  }
}

/** The server answered with plain text instead of a TLS handshake, as it does at a limit of its connections. */
export class ServerFull extends Error {
  constructor(options?: ErrorOptions) {
    super("the server turned the connection away before the TLS handshake", options)
  }
}

/** Whether a server rejected the credentials. A login that merely came too late does not count. */
export function isLoginRejection(cause: unknown): boolean {
  return (
    cause instanceof UserAuthenticationExpiredError ||
    (cause instanceof AuthorizationError && !isLateLogin(cause))
  )
}

/** Whether the server timed out waiting for the login. Only its message tells this from a rejection. */
export function isLateLogin(cause: unknown): boolean {
  return cause instanceof AuthorizationError && /timeout/i.test(cause.message)
}

/** Whether the server or the account has no free connection. Only the message tells this from other protocol errors. */
function isAtConnectionLimit(cause: unknown): boolean {
  return (
    cause instanceof ServerFull ||
    (cause instanceof ProtocolError && /connections exceeded|throttling/i.test(cause.message))
  )
}

/** Whether the server offers no TLS, or the handshake failed, judging by the error codes of Node and OpenSSL. */
export function isTlsFailure(cause: unknown): boolean {
  return cause instanceof TlsUnavailable || /^ERR_(SSL|TLS)_|CERT|SIGNATURE/.test(codeOf(cause))
}

/** Whether a TLS handshake failed because the server's answer was not TLS. */
export function isPlainTextReply(cause: unknown): boolean {
  return /WRONG_VERSION|PACKET_LENGTH/.test(codeOf(cause))
}

/** Whether nothing listens at the address. */
export function isClosedPort(cause: unknown): boolean {
  return cause instanceof Error && codeOf(cause.cause) === "ECONNREFUSED"
}

/** Whether a failed connection attempt would fail again until someone changes a setting or a file. */
export function isMisconfiguration(cause: unknown): boolean {
  return (
    isLoginRejection(cause) ||
    isTlsFailure(cause) ||
    (cause instanceof ProtocolError && !isAtConnectionLimit(cause)) ||
    ["ERR_INVALID_URL", "ERR_SOCKET_BAD_PORT"].includes(codeOf(cause))
  )
}

/** Describes why reachable servers cannot be used. */
export function describeRefusal(cause: unknown, login: Login): string {
  const detail = cause instanceof Error ? cause.message : String(cause)
  return isLoginRejection(cause)
    ? `the NATS servers rejected this user's credentials: ${detail}. ${login.whyRejected}`
    : `cannot connect to the NATS servers: ${detail}`
}

const TLS_REMEDIES: ReadonlyArray<readonly [code: RegExp, remedy: string]> = [
  [/ALTNAME_INVALID/, "Use a name or an address that the server's certificate lists."],
  [/ALERT_UNKNOWN_CA/, "`tls.certFile` must be signed by a CA that the server trusts."],
  [/KEY_(VALUES|TYPE)_MISMATCH/, "`tls.keyFile` must be the key of `tls.certFile`."],
]

/** Returns what to do about a failed first connection, or undefined if the cause suggests nothing. */
export function remedyFor(cause: unknown, login: Login): string | undefined {
  if (isLoginRejection(cause)) return login.whyRejected
  if (isAtConnectionLimit(cause))
    return "Try again later, or raise max_connections or tls.connection_rate_limit on the servers."
  const isTlsFirst = login.natsOptions.tls?.handshakeFirst === true
  if (cause instanceof TimeoutError && !isTlsFirst)
    return "Check that a NATS server is running at that address. If the server uses handshake_first, set `tls.handshakeFirst`."
  if (isTlsFirst && isPlainTextReply(cause))
    return "The server does not use handshake_first, so do not set `tls.handshakeFirst`."
  const [, remedy] = TLS_REMEDIES.find(([code]) => code.test(codeOf(cause))) ?? []
  if (remedy !== undefined) return remedy
  const message = cause instanceof Error ? cause.message : ""
  if (cause instanceof TlsUnavailable)
    return "Enable TLS on the server. To connect without it, use a nats:// address and do not set `tls`."
  if (/control line/i.test(message))
    return "The user's JWT is longer than the servers allow. Raise their max_connect_line (before nats-server 2.15.4: max_control_line)."
  // The TCP reset can arrive before the TLS alert about the certificate, or before a full server's error.
  if (/ECONNRESET|EPIPE/.test(message))
    return "Check that a NATS server is running at that address, and is below its max_connections. If the server requires a client certificate, set `tls.certFile`."
  return /certificate/i.test(message)
    ? "Renew the server's certificate, or trust its CA with `tls.caFile` or NODE_EXTRA_CA_CERTS. If the server requires a client certificate, set `tls.certFile`."
    : undefined
}

function codeOf(cause: unknown): string {
  return cause instanceof Error && "code" in cause ? String(cause.code) : ""
}
