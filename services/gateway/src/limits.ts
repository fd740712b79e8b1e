import type { GatewayLimits, GatewayOptions } from "./options.ts"

const DEFAULT_LIMITS: GatewayLimits = {
  bodyBytesMax: 1024 * 1024,
  depthMax: 32,
  requestsPerSecond: 1000,
  streamsMax: 100,
  heartbeatMs: 15_000,
  userRequestsPerSecond: 100,
  userStreamsMax: 20,
  reauthorizeMs: 300_000,
}

/** Fills in the defaults. Throws TypeError for an invalid or unknown limit. */
export function resolveLimits({ limits = {}, callers, authorize }: GatewayOptions): GatewayLimits {
  const given = Object.entries(limits).filter(([, value]) => value !== undefined)
  for (const [name, value] of given) {
    if (!Object.hasOwn(DEFAULT_LIMITS, name))
      throw new TypeError(
        `limits.${name} is unknown. Choose from: ${Object.keys(DEFAULT_LIMITS).join(", ")}.`,
      )
    checkLimit(`limits.${name}`, value)
  }
  const open = callers === "open" ? { requestsPerSecond: Number.POSITIVE_INFINITY } : undefined
  const shared = authorize === undefined ? undefined : { streamsMax: 10_000 }
  return { ...DEFAULT_LIMITS, ...open, ...shared, ...Object.fromEntries(given) }
}

export function checkLimit(name: string, value: unknown): void {
  if (!(typeof value === "number" && value >= 1))
    throw new TypeError(`${name} must be a number of at least 1; got ${String(value)}.`)
}

/** Admits a number of requests per second, and a burst of as many. */
export class TokenBucket {
  readonly perSecond: number
  #tokens: number
  #filledMs = 0

  constructor(perSecond: number) {
    this.perSecond = perSecond
    this.#tokens = perSecond
  }

  take(nowMs: number): boolean {
    if (this.perSecond === Number.POSITIVE_INFINITY) return true
    const earned = ((nowMs - this.#filledMs) * this.perSecond) / 1000
    this.#tokens = Math.min(this.perSecond, this.#tokens + earned)
    this.#filledMs = nowMs
    if (this.#tokens < 1) return false
    this.#tokens--
    return true
  }
}
