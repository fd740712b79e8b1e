import { type Caller, closingRefusal } from "./caller.ts"
import type { FailureListener } from "./failure-log.ts"
import { Refusal } from "./problem.ts"

/** Probes need no token, so their answer is reused for this long. */
const FRESH_MS = 500

/**
 * Connects the callers, and tells whether calls can be served. One serving group and one connected caller are
 * enough: otherwise one broken group or key would take every gateway out of its load balancer.
 */
export class Readiness {
  readonly #callers: ReadonlyArray<Caller>
  readonly #onError: FailureListener
  /** The last reported failure to connect of each caller. */
  readonly #failures = new Map<Caller, string>()
  #isReady: Promise<boolean>
  #expiresMs = 0
  #isClosed = false

  constructor(callers: ReadonlyArray<Caller>, onError: FailureListener) {
    this.#callers = callers
    this.#onError = onError
    this.#isReady = this.#ask()
  }

  /** Rejects with a Refusal unless the gateway is ready. */
  async check(): Promise<void> {
    if (!this.#isClosed && performance.now() > this.#expiresMs) this.#isReady = this.#ask()
    const isReady = this.#isClosed || (await this.#isReady)
    if (this.#isClosed) throw closingRefusal()
    if (!isReady) throw new Refusal("Unavailable", "The gateway cannot reach any group of actors.")
  }

  close(): void {
    this.#isClosed = true
  }

  async #ask(): Promise<boolean> {
    this.#expiresMs = Number.POSITIVE_INFINITY
    const first = Promise.withResolvers<boolean>()
    const answers = this.#callers.map(async (caller) => (await this.#canServe(caller)) && first.resolve(true))
    const isReady = await Promise.race([first.promise, Promise.all(answers).then(() => false)])
    this.#expiresMs = performance.now() + FRESH_MS
    return isReady
  }

  async #canServe(caller: Caller): Promise<boolean> {
    try {
      const client = await caller.connect()
      this.#failures.delete(caller)
      if (!client.isConnected) await client.describe({ refresh: true })
      return client.isConnected
    } catch (error) {
      const failure = String(error instanceof Refusal ? error.cause : error)
      if (!this.#isClosed && failure !== this.#failures.get(caller))
        this.#onError(error, { status: 503, caller: caller.name, target: undefined })
      this.#failures.set(caller, failure)
      return false
    }
  }
}
