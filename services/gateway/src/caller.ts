import { connectDynamic, type DynamicClient, type DynamicConnectOptions } from "lockstep/dynamic"
import { TokenBucket } from "./limits.ts"
import { Refusal } from "./problem.ts"

/** The time for which a failure to connect is remembered, so that requests do not each open a connection. */
const RECONNECT_PAUSE_MS = 500

/** A client's default would refuse the arguments of a body of the default size. */
const BATCH_BYTES_MAX = 1024 * 1024

/** One caller: its connection, its rate limit, and its work in progress. */
export class Caller {
  /** Undefined for the anonymous caller of an open gateway. */
  readonly name: string | undefined
  /** Undefined until `connect()` has succeeded. */
  client: DynamicClient | undefined
  /** The open event streams and waits for runs. Aborting one ends it. */
  readonly streams = new Set<AbortController>()
  readonly #options: DynamicConnectOptions
  readonly #bucket: TokenBucket
  #connecting: Promise<DynamicClient> | undefined
  #failedMs: number | undefined
  #callCount = 0
  #closing: PromiseWithResolvers<void> | undefined

  constructor(options: DynamicConnectOptions, requestsPerSecond: number) {
    this.name = options.callerName
    this.#options = { ...options, limits: { batchBytesMax: BATCH_BYTES_MAX, ...options.limits } }
    this.#bucket = new TokenBucket(requestsPerSecond)
  }

  get isIdle(): boolean {
    return this.#callCount === 0 && this.streams.size === 0
  }

  get isClosing(): boolean {
    return this.#closing !== undefined
  }

  /** Counts a request against the rate limit, or throws. */
  admit(): void {
    this.checkOpen()
    if (!this.#bucket.take(performance.now()))
      throw new Refusal(
        "RateLimited",
        `This caller may make ${this.#bucket.perSecond} requests per second. Nothing was executed; call less often.`,
      )
  }

  checkOpen(): void {
    if (this.isClosing) throw closingRefusal()
  }

  /** Connects, unless an attempt is in progress or has just failed. Rejects with a Refusal. */
  async connect(): Promise<DynamicClient> {
    this.checkOpen()
    if (this.#failedMs !== undefined && performance.now() > this.#failedMs + RECONNECT_PAUSE_MS)
      this.#connecting = this.#failedMs = undefined
    return (this.#connecting ??= this.#open())
  }

  /** Marks a call that `close()` must wait for. Throws if the caller is closing. */
  beginCall(): void {
    this.checkOpen()
    this.#callCount++
  }

  endCall(): void {
    if (--this.#callCount === 0) this.#closing?.resolve()
  }

  /** Ends the streams, waits for the calls, and disconnects. The calls' deadlines bound the wait. */
  async close(): Promise<void> {
    this.#closing ??= Promise.withResolvers()
    for (const stream of this.streams) stream.abort()
    if (this.#callCount > 0) await this.#closing.promise
    await this.#connecting?.catch(() => undefined) // its request reports the failure
    await this.client?.close()
  }

  async #open(): Promise<DynamicClient> {
    try {
      return (this.client = await connectDynamic(this.#options))
    } catch (cause) {
      this.#failedMs = performance.now()
      const detail = "The gateway cannot connect to the actors. Nothing was executed; try again later."
      throw new Refusal("Unavailable", detail, { cause })
    }
  }
}

export function closingRefusal(): Refusal {
  return new Refusal("Unavailable", "The gateway is shutting down. Nothing was executed; try again.")
}
