import { connect, type Socket } from "node:net"
import { ConnectionError, type Server, type ServerInfo, TimeoutError } from "@nats-io/transport-node"

/** An open socket to a NATS server that has sent its initial INFO line. Login has not happened yet. */
export interface Greeting {
  readonly address: Server
  readonly socket: Socket
  readonly info: ServerInfo
  /** The bytes read so far. The socket is paused. */
  readonly bytes: Uint8Array
}

export interface Greeted {
  /** Undefined if no acceptable server responded. */
  readonly greeting: Greeting | undefined
  /** The error of each failed attempt, by address. */
  readonly failures: ReadonlyMap<string, unknown>
}

/** Timeout for each step of connecting to a server: DNS lookup, INFO line and login. */
export const ANSWER_MS_MAX = 2000
/**
 * Delay before the next address is dialed in parallel, so that a dead or hung server does not hold up the
 * connection.
 */
const HEAD_START_MS = 250

/**
 * Dials the addresses with staggered starts, and returns the first acceptable server that sends its INFO
 * line. Closes all other sockets.
 */
export function firstToGreet(
  addresses: ReadonlyArray<Server>,
  isWelcome: (info: ServerInfo) => boolean,
  signal: AbortSignal,
): Promise<Greeted> {
  return new Promise((resolve) => {
    const failures = new Map<string, unknown>()
    const over = new AbortController()
    let [next, open] = [0, 0]
    let timer: NodeJS.Timeout | undefined
    const end = (greeting: Greeting | undefined): void => {
      clearTimeout(timer)
      signal.removeEventListener("abort", stop)
      over.abort()
      resolve({ greeting, failures })
    }
    const stop = (): void => end(undefined)
    const tryNext = (): void => {
      clearTimeout(timer)
      const address = addresses[next++]
      if (address === undefined) return open === 0 ? end(undefined) : undefined
      open++
      timer = setTimeout(tryNext, HEAD_START_MS)
      void knock(address, over.signal).then((answer) => {
        open--
        const greeting = "socket" in answer ? answer : undefined
        if (over.signal.aborted) return greeting?.socket.destroy()
        if (greeting !== undefined && isWelcome(greeting.info)) return end(greeting)
        if ("cause" in answer) failures.set(address.listen, answer.cause)
        greeting?.socket.destroy()
        return tryNext()
      })
    }
    if (signal.aborted) return stop()
    signal.addEventListener("abort", stop)
    tryNext()
  })
}

function knock(address: Server, signal: AbortSignal): Promise<Greeting | { readonly cause: unknown }> {
  return new Promise((resolve) => {
    const socket = connect({ host: address.hostname, port: address.port, noDelay: true })
    let bytes = Buffer.alloc(0)
    const leave = (): void => {
      stopWaiting()
      signal.removeEventListener("abort", giveUp)
      socket.removeAllListeners()
    }
    const fail = (cause: unknown): void => {
      leave()
      socket.on("error", () => undefined)
      socket.destroy()
      resolve({ cause })
    }
    const giveUp = (): void => fail(new TimeoutError())
    const stopWaiting = afterListening(ANSWER_MS_MAX, giveUp)
    signal.addEventListener("abort", giveUp)
    socket.on("error", (cause: NodeJS.ErrnoException) =>
      fail(cause.code === "ECONNREFUSED" ? new ConnectionError("connection refused", { cause }) : cause),
    )
    socket.on("close", () => fail(new ConnectionError("the server closed the connection")))
    socket.on("data", (chunk: Buffer) => {
      bytes = Buffer.concat([bytes, chunk])
      const end = bytes.indexOf("\r\n")
      if (end === -1 && bytes.length < GREETING_BYTES_MAX) return
      const info = infoIn(bytes.subarray(0, Math.max(0, end)).toString())
      if (info === undefined) return fail(new ConnectionError("the address is not a NATS server"))
      leave()
      socket.pause()
      resolve({ address, socket, info, bytes })
    })
  })
}

const GREETING_BYTES_MAX = 64 * 1024

function infoIn(line: string): ServerInfo | undefined {
  try {
    return line.startsWith("INFO ") ? (JSON.parse(line.slice(5)) as ServerInfo) : undefined // INFO comes from the server
  } catch {
    return undefined
  }
}

const PARTS = 10

/**
 * Like `setTimeout`, but an event loop stall counts for at most a tenth of `ms`, because no reply can be read
 * during a stall. Returns a function that cancels the timer.
 */
export function afterListening(ms: number, callback: () => void): () => void {
  let parts = 0
  const timer = setInterval(() => {
    if (++parts < PARTS) return
    clearInterval(timer)
    callback()
  }, ms / PARTS)
  return () => clearInterval(timer)
}
