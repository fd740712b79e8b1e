import { setTimeout as sleep } from "node:timers/promises"

/** A value of this age is returned at once, and read again in the background. */
const AGE_MS_MAX = 3000
/** A read that has taken this long is no longer waited for. */
const WAIT_MS_MAX = 1000

/** The latest value of a source that may be slow, for the parts of a page that must not delay the rest. */
export class Recent<Value> {
  readonly #read: () => Promise<Value>
  #last: { readonly value: Value; readonly timeMs: number } | undefined
  #inFlight: Promise<Value> | undefined
  #startMs = 0

  constructor(read: () => Promise<Value>) {
    this.#read = read
  }

  /** Reads the source. Concurrent calls share one read. */
  fresh(): Promise<Value> {
    return (this.#inFlight ??= this.#readAndKeep().finally(() => (this.#inFlight = undefined)))
  }

  /** Returns a recent value, and waits for one if there is none. */
  async get(): Promise<Value> {
    return (await this.peek()) ?? this.fresh()
  }

  /** Returns the last value without a long wait. Undefined if the last read failed, or none has ended. */
  async peek(): Promise<Value | undefined> {
    const ageMs = performance.now() - (this.#last?.timeMs ?? Number.NEGATIVE_INFINITY)
    const read = ageMs < 500 ? undefined : this.fresh().catch(() => undefined)
    const waitMs = this.#startMs + WAIT_MS_MAX - performance.now()
    if (ageMs > AGE_MS_MAX && waitMs > 0) await Promise.race([read, sleep(waitMs, undefined, { ref: false })])
    return this.#last?.value
  }

  async #readAndKeep(): Promise<Value> {
    this.#startMs = performance.now()
    try {
      const value = await this.#read()
      this.#last = { value, timeMs: performance.now() }
      return value
    } catch (cause) {
      this.#last = undefined
      throw cause
    }
  }
}
