import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer as createHttpServer, type Server, STATUS_CODES } from "node:http"
import { createServer as createHttpsServer } from "node:https"
import type { AddressInfo } from "node:net"
import type { Duplex } from "node:stream"
import { setFlagsFromString } from "node:v8"
import { getRequestListener } from "@hono/node-server"
import { createGateway } from "./gateway.ts"
import { isLoopback } from "./origins.ts"
import type { Gateway, GatewayServer, ServeOptions } from "./options.ts"
import { PROBLEM_TYPE, problemOf, problemResponse, Refusal } from "./problem.ts"
import { reportUnparsed } from "./telemetry.ts"
import { escapeDotSegments, normalizeBasePath } from "./url.ts"

/**
 * Serves the gateway over HTTP or HTTPS. Resolves once it listens; `/readyz` tells when it can serve calls.
 * Like every Hono server on Node, it replaces the global `Request` and `Response` with faster equivalents. It also
 * turns off V8's allocation-site pretenuring in the process, which would keep finished requests in memory.
 *
 * Rejects with TypeError for invalid options, and with Node's error, such as `EADDRINUSE`, if it cannot listen.
 *
 * @example
 * ```ts
 * import { serveGateway } from "lockstep/gateway"
 *
 * await using server = await serveGateway({ connect: { servers: "nats://127.0.0.1:4222" }, callers: "open" })
 * console.log(`${server.url}/openapi.json`)
 * ```
 */
export async function serveGateway(options: ServeOptions): Promise<GatewayServer> {
  const { host = "127.0.0.1", tls } = options
  const scheme = tls === undefined ? "http" : "https"
  checkExposure(host, options)
  const server = createServer(tls).on("clientError", answerClientError)
  const gateway = createGateway(options)
  // Requests wait for the log, so V8 takes them for long-lived. Each minor collection then takes six times as long.
  setFlagsFromString("--no-allocation-site-pretenuring")
  // HTTP/1.0 needs no Host header, and the probes of load balancers often have none.
  const listener = getRequestListener(gateway.fetch, {
    hostname: "localhost",
    errorHandler: () => answerInvalidUrl(scheme),
  })
  // The HTTP server itself knows a socket only after its TLS handshake.
  const sockets = new Set<Duplex>()
  server.on("connection", (socket) => sockets.add(socket.once("close", () => sockets.delete(socket))))
  server.on("request", (incoming, outgoing) => {
    incoming.url = escapeDotSegments(incoming.url ?? "/")
    void listener(incoming, outgoing)
  })
  try {
    await once(server.listen(options.port ?? 8080, host.replaceAll(/[[\]]/g, "")), "listening")
  } catch (cause) {
    await gateway.close()
    throw cause
  }
  const { port } = server.address() as AddressInfo // a TCP server
  const authority = `${/^[^[]*:/.test(host) ? `[${host}]` : host}:${port}`
  const url = `${scheme}://${authority}${normalizeBasePath(options.basePath)}`
  let closing: Promise<void> | undefined
  const close = (): Promise<void> => (closing ??= shutDown(server, gateway, sockets))
  return { url, port, close, [Symbol.asyncDispose]: close }
}

function checkExposure(host: string, { callers, tls, behindProxy }: ServeOptions): void {
  if (callers === "open" && (!isLoopback(host) || behindProxy === true))
    throw new TypeError(
      "An open gateway asks for no token, so it listens only on loopback, and not behind a proxy. Give it callers with tokens.",
    )
  if (!isLoopback(host) && tls === undefined && behindProxy !== true)
    throw new TypeError(
      `The gateway does not listen on ${JSON.stringify(host)} without TLS, because tokens would cross the network in clear text. Set tls, or behindProxy if a proxy terminates TLS.`,
    )
}

/** The keep-alive time exceeds the minute for which common load balancers reuse an idle connection. */
const TIMEOUTS = {
  headersTimeout: 10_000,
  requestTimeout: 30_000,
  connectionsCheckingInterval: 2000,
  keepAliveTimeout: 75_000,
}

function createServer(tls: ServeOptions["tls"]): Server {
  if (tls === undefined) return createHttpServer(TIMEOUTS)
  try {
    return createHttpsServer({
      ...TIMEOUTS,
      handshakeTimeout: TIMEOUTS.headersTimeout,
      cert: readFileSync(tls.certFile),
      key: readFileSync(tls.keyFile),
    }).prependListener("tlsClientError", (_, socket) => socket.destroy())
  } catch (cause) {
    throw new TypeError(
      `The gateway cannot use the certificate ${tls.certFile} with the key ${tls.keyFile} (${cause instanceof Error ? cause.message : String(cause)}). Give a matching pair in PEM format.`,
      { cause },
    )
  }
}

function answerInvalidUrl(scheme: "http" | "https"): Response {
  const detail =
    "The URL or the Host header is malformed. Percent-encode each key, such as a backslash as %5C."
  const problem = problemOf(new Refusal("InvalidRequest", detail), "no")
  reportUnparsed(problem, scheme)
  return problemResponse(problem)
}

/** Replaces Node's empty responses to a request that cannot be parsed. */
function answerClientError({ code }: NodeJS.ErrnoException, socket: Duplex): void {
  // With pipelining, the caller would take the problem for the answer to an earlier call, which may take effect.
  const earlier: { readonly req?: { readonly complete: boolean }; readonly headersSent?: boolean } =
    Reflect.get(socket, "_httpMessage") ?? {}
  if (
    !socket.writable ||
    code === "ECONNRESET" ||
    earlier.req?.complete === true ||
    earlier.headersSent === true
  )
    return void socket.destroy()
  const problem = problemOf(clientRefusalOf(code), "no")
  reportUnparsed(problem, "encrypted" in socket ? "https" : "http")
  const body = JSON.stringify(problem)
  const head = [
    `HTTP/1.1 ${problem.status} ${STATUS_CODES[problem.status]}`,
    `Content-Type: ${PROBLEM_TYPE}`,
    `Content-Length: ${Buffer.byteLength(body)}`,
    "Connection: close",
  ]
  socket.end(`${head.join("\r\n")}\r\n\r\n${body}`, () => socket.destroy())
}

function clientRefusalOf(code: string | undefined): Refusal {
  if (code === "HPE_HEADER_OVERFLOW")
    return new Refusal("HeadersTooLarge", "Send long arguments in the body of a POST.")
  if (code === "ERR_HTTP_REQUEST_TIMEOUT")
    return new Refusal("RequestTimeout", "The headers must arrive within 10 s, and the body within 30 s.")
  return new Refusal(
    "InvalidRequest",
    "The request is not valid HTTP/1.1. Percent-encode spaces and other special characters in the URL.",
  )
}

/** The time that callers have to read their last responses. */
const FLUSH_MS = 2000

async function shutDown(server: Server, gateway: Gateway, sockets: ReadonlySet<Duplex>): Promise<void> {
  const closed = new Promise((resolve) => server.close(resolve))
  await gateway.close()
  const sweep = setInterval(() => server.closeIdleConnections(), 10)
  const cutOff = setTimeout(() => sockets.forEach((socket) => socket.destroy()), FLUSH_MS)
  await closed
  clearInterval(sweep)
  clearTimeout(cutOff)
}
