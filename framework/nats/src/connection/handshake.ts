import { connect, type Socket } from "node:net"
import { ConnectionError, type Server, type ServerInfo, TimeoutError } from "@nats-io/transport-node"

/** An open socket to a NATS server that has sent its initial INFO line. Login has not happened yet. */
export interface Handshake {
  readonly address: Server
  readonly socket: Socket
  readonly info: ServerInfo
  /**
   * The bytes read from the socket so far, starting with the server's INFO line. The socket is paused, so no
   * later bytes are lost.
   */
  readonly bytes: Uint8Array
}

export interface HandshakeResult {
  /** The open connection to the server that responded first. Undefined if no acceptable server responded. */
  readonly handshake: Handshake | undefined
  /** The error of each failed attempt, by address. */
  readonly failures: ReadonlyMap<string, unknown>
}

/** Timeout for each step of connecting to a server: DNS lookup, INFO line and login. */
export const HANDSHAKE_TIMEOUT_MS = 2000
/**
 * Delay before the next address is dialed in parallel, so that a dead or hung server does not hold up the
 * connection.
 */
const HEAD_START_MS = 250

/**
 * Dials the addresses with staggered starts, and returns the first acceptable server that sends its INFO
 * line. Closes all other sockets.
 */
export function dialFirstRespondingServer(
  addresses: ReadonlyArray<Server>,
  isAcceptable: (info: ServerInfo) => boolean,
  signal: AbortSignal,
): Promise<HandshakeResult> {
  return new Promise((resolve) => {
    const failures = new Map<string, unknown>()
    const over = new AbortController()
    let [next, open] = [0, 0]
    let timer: NodeJS.Timeout | undefined
    const end = (handshake: Handshake | undefined): void => {
      clearTimeout(timer)
      signal.removeEventListener("abort", stop)
      over.abort()
      resolve({ handshake, failures })
    }
    const stop = (): void => end(undefined)
    const tryNext = (): void => {
      clearTimeout(timer)
      const address = addresses[next++]
      if (address === undefined) return open === 0 ? end(undefined) : undefined
      open++
      timer = setTimeout(tryNext, HEAD_START_MS)
      void openHandshake(address, over.signal).then((answer) => {
        open--
        const handshake = "socket" in answer ? answer : undefined
        if (over.signal.aborted) return handshake?.socket.destroy()
        if (handshake !== undefined && isAcceptable(handshake.info)) return end(handshake)
        if ("cause" in answer) failures.set(address.listen, answer.cause)
        handshake?.socket.destroy()
        return tryNext()
      })
    }
    if (signal.aborted) return stop()
    signal.addEventListener("abort", stop)
    tryNext()
  })
}

function openHandshake(
  address: Server,
  signal: AbortSignal,
): Promise<Handshake | { readonly cause: unknown }> {
  return new Promise((resolve) => {
    const socket = connect({ host: address.hostname, port: address.port, noDelay: true })
    let bytes = Buffer.alloc(0)
    const removeListeners = (): void => {
      cancelTimeout()
      signal.removeEventListener("abort", giveUp)
      socket.removeAllListeners()
    }
    const fail = (cause: unknown): void => {
      removeListeners()
      socket.on("error", () => undefined)
      socket.destroy()
      resolve({ cause })
    }
    const giveUp = (): void => fail(new TimeoutError())
    const cancelTimeout = setStallTolerantTimeout(HANDSHAKE_TIMEOUT_MS, giveUp)
    signal.addEventListener("abort", giveUp)
    socket.on("error", (cause: NodeJS.ErrnoException) =>
      fail(cause.code === "ECONNREFUSED" ? new ConnectionError("connection refused", { cause }) : cause),
    )
    socket.on("close", () => fail(new ConnectionError("the server closed the connection")))
    socket.on("data", (chunk: Buffer) => {
      bytes = Buffer.concat([bytes, chunk])
      const end = bytes.indexOf("\r\n")
      if (end === -1 && bytes.length < INFO_BYTES_MAX) return
      const info = parseInfoLine(bytes.subarray(0, Math.max(0, end)).toString())
      if (info === undefined) return fail(new ConnectionError("the address is not a NATS server"))
      removeListeners()
      socket.pause()
      resolve({ address, socket, info, bytes })
    })
  })
}

const INFO_BYTES_MAX = 64 * 1024

function parseInfoLine(line: string): ServerInfo | undefined {
  try {
    return line.startsWith("INFO ") ? (JSON.parse(line.slice(5)) as ServerInfo) : undefined // INFO comes from the server
  } catch {
    return undefined
  }
}

const TIMEOUT_TICKS = 10

/**
 * Like `setTimeout`, but any one period in which the event loop is blocked counts as at most a tenth of `ms`.
 * This prevents false timeouts, because the process cannot read a reply while it is blocked. Returns a
 * function that cancels the timer.
 */
export function setStallTolerantTimeout(ms: number, callback: () => void): () => void {
  let ticks = 0
  const timer = setInterval(() => {
    if (++ticks < TIMEOUT_TICKS) return
    clearInterval(timer)
    callback()
  }, ms / TIMEOUT_TICKS)
  return () => clearInterval(timer)
}
