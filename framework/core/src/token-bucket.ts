import type { RateLimitShare } from "./rate-limit.ts"

/** The contents of a {@link TokenBucket} at the time `atMs`. */
export interface TokenBucketLevel {
  /** One call costs 1000 × `partitions` credits, so the bucket gains `perSecond` credits per millisecond. */
  readonly credits: number
  readonly atMs: number
}

/** A caller pays off the calls that `charge` has recorded within this time. */
const DEBT_MS_MAX = 10_000

/**
 * Admits calls at one partition's share of a rate limit. Given whole milliseconds, the bucket computes only
 * with integers, so replicas that pass the same times make the same decisions.
 */
export class TokenBucket {
  readonly share: RateLimitShare
  readonly #cost: number
  readonly #capacity: number
  #credits: number
  #atMs: number

  /** Creates a bucket that is full, unless `credits` is given. */
  constructor(
    share: RateLimitShare,
    { atMs, credits }: { readonly atMs: number; readonly credits?: number },
  ) {
    this.share = share
    this.#cost = 1000 * share.partitions
    this.#capacity = Math.ceil(share.burst / share.partitions) * this.#cost
    this.#credits = credits ?? this.#capacity
    this.#atMs = atMs
  }

  get level(): TokenBucketLevel {
    return { credits: this.#credits, atMs: this.#atMs }
  }

  /** Pays for one call and returns true, or returns false if the call exceeds the limit. */
  take(nowMs: number): boolean {
    this.#refill(nowMs)
    if (this.#credits < this.#cost) return false
    this.#credits -= this.#cost
    return true
  }

  /** Pays for calls that another replica has already admitted. The bucket may go into debt. */
  charge(calls: number, nowMs: number): void {
    this.#refill(nowMs)
    this.#credits = Math.max(this.#credits - calls * this.#cost, -DEBT_MS_MAX * this.share.perSecond)
  }

  #refill(nowMs: number): void {
    if (nowMs <= this.#atMs) return
    this.#credits = Math.min(this.#capacity, this.#credits + (nowMs - this.#atMs) * this.share.perSecond)
    this.#atMs = nowMs
  }
}
