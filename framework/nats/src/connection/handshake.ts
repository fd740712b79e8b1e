import {
  type ConnectionOptions,
  deferred,
  type Server,
  type ServerInfo,
  TimeoutError,
} from "@nats-io/transport-node"
import type { GreetingTimes } from "./slow-server.ts"
import { SocketTransport } from "./socket-transport.ts"

/** A connection to a NATS server that has sent its initial INFO line. Login has not happened yet. */
interface Handshake {
  readonly wire: SocketTransport
  readonly info: ServerInfo
}

interface HandshakeResult {
  /** The open connection to the server that responded first. Undefined if no acceptable server responded. */
  readonly handshake: Handshake | undefined
  /** The error of each failed attempt, by address. */
  readonly failures: ReadonlyMap<string, unknown>
}

/** The options of the connection that dials, and the signal that closes it. */
interface Dialing {
  readonly options: ConnectionOptions
  readonly signal: AbortSignal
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
 * line. A server in lame-duck mode is never acceptable. Closes all other sockets.
 */
export function dialFirstRespondingServer(
  addresses: ReadonlyArray<Server>,
  isAcceptable: (info: ServerInfo) => boolean,
  { options, signal }: Dialing,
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
      void openHandshake(address, { options, signal: over.signal }).then((answer) => {
        open--
        const handshake = "wire" in answer ? answer : undefined
        if (over.signal.aborted) return handshake?.wire.disconnect()
        if (handshake !== undefined && handshake.info.ldm !== true && isAcceptable(handshake.info))
          return end(handshake)
        if ("cause" in answer) failures.set(address.listen, answer.cause)
        handshake?.wire.disconnect()
        return tryNext()
      })
    }
    if (signal.aborted) return stop()
    signal.addEventListener("abort", stop)
    tryNext()
  })
}

/** Dials all addresses at once, and closes each socket after its server's INFO line. */
export async function timeGreetings(
  addresses: ReadonlyArray<Server>,
  dialing: Dialing,
): Promise<GreetingTimes> {
  const [times, startMs] = [new Map<string, number>(), performance.now()]
  const time = async (address: Server): Promise<void> => {
    const answer = await openHandshake(address, dialing)
    if (!("wire" in answer)) return
    answer.wire.disconnect()
    const { server_name: name, ldm } = answer.info
    if (ldm !== true && !times.has(name)) times.set(name, performance.now() - startMs)
  }
  await Promise.all(addresses.map(time))
  return times
}

async function openHandshake(
  address: Server,
  { options, signal }: Dialing,
): Promise<Handshake | { readonly cause: unknown }> {
  const wire = new SocketTransport(address)
  const givenUp = deferred<never>()
  const giveUp = (): void => givenUp.reject(new TimeoutError())
  const cancelTimeout = setStallTolerantTimeout(HANDSHAKE_TIMEOUT_MS, giveUp)
  signal.addEventListener("abort", giveUp)
  try {
    return { wire, info: await Promise.race([wire.greet(options), givenUp]) }
  } catch (cause) {
    wire.disconnect()
    return { cause }
  } finally {
    cancelTimeout()
    signal.removeEventListener("abort", giveUp)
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
