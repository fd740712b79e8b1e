import { type RateLimitShare, TokenBucket } from "@lockstep/core"

/** The client stops holding back calls once the group has refused none for this long. */
const BACKOFF_MS = 2000
/**
 * The client sends this multiple of its caller's limit. The group would also refuse the calls beyond that, and
 * its refusals of the surplus show that the limit still applies.
 */
const HEADROOM = 2

/**
 * Keeps a client that has exceeded its caller's rate limit from sending calls that the group would only
 * refuse. The group enforces the limit without this class.
 */
export class ThrottleBackoff<Call> {
  #exceeded: { readonly limit: RateLimitShare; readonly bucket: TokenBucket; untilMs: number } | undefined
  /**
   * Calls that fail at the next tick. If they failed at once, a caller that repeats each refused call would
   * never yield to the event loop.
   */
  #refused: Array<readonly [Call, RateLimitShare]> = []

  /** Whether refused calls are waiting for `takeRefused`. */
  get hasRefused(): boolean {
    return this.#refused.length > 0
  }

  /** Records that the group has refused a call. Returns true if the client was not already backing off. */
  handleThrottled(limit: RateLimitShare, nowMs: number): boolean {
    const before = this.#exceeded
    const isSame =
      before !== undefined &&
      nowMs < before.untilMs &&
      before.limit.perSecond === limit.perSecond &&
      before.limit.burst === limit.burst
    const bucket = isSame
      ? before.bucket
      : new TokenBucket({ ...limit, perSecond: HEADROOM * limit.perSecond }, { credits: 0, atMs: nowMs })
    this.#exceeded = { limit, bucket, untilMs: nowMs + BACKOFF_MS }
    return !isSame
  }

  /** Returns true if the call may be sent. Otherwise keeps the call for `takeRefused`. */
  admit(call: Call, nowMs: number): boolean {
    const exceeded = this.#exceeded
    if (exceeded === undefined || nowMs >= exceeded.untilMs || exceeded.bucket.take(nowMs)) return true
    this.#refused.push([call, exceeded.limit])
    return false
  }

  /** Removes and returns the refused calls, each with the limit that it exceeded. */
  takeRefused(): ReadonlyArray<readonly [Call, RateLimitShare]> {
    return this.#refused.splice(0)
  }
}
