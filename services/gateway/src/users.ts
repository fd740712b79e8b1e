import { TokenBucket } from "./limits.ts"
import { Refusal } from "./problem.ts"

/** A user that `authorize` has named. Many users share one caller, so each has limits of its own. */
export interface User {
  readonly name: string
  readonly bucket: TokenBucket
  readonly streams: Set<AbortController>
  seenMs: number
}

/** After this time, a user's bucket is full again, and its requests have opened their streams. */
const IDLE_MS = 60_000

/** The users that have a stream, or have made a request lately. Their callers' limits bound their number. */
export class Users {
  readonly #byName = new Map<string, User>()
  readonly #requestsPerSecond: number
  #sweptMs = 0

  constructor(requestsPerSecond: number) {
    this.#requestsPerSecond = requestsPerSecond
  }

  /** Counts a request against the user's rate limit and then the caller's, or throws a Refusal. */
  admit(name: string, caller: { admit(): void }): User {
    const nowMs = performance.now()
    if (nowMs > this.#sweptMs + IDLE_MS) this.#sweep(nowMs)
    const user = this.#byName.get(name) ?? {
      name,
      bucket: new TokenBucket(this.#requestsPerSecond),
      streams: new Set(),
      seenMs: nowMs,
    }
    if (!user.bucket.take(nowMs))
      throw new Refusal(
        "RateLimited",
        `This user may make ${this.#requestsPerSecond} requests per second. Nothing was executed; call less often.`,
      )
    caller.admit()
    user.seenMs = nowMs
    this.#byName.set(name, user)
    return user
  }

  #sweep(nowMs: number): void {
    this.#sweptMs = nowMs
    for (const { name, streams, seenMs } of this.#byName.values())
      if (streams.size === 0 && nowMs > seenMs + IDLE_MS) this.#byName.delete(name)
  }
}
