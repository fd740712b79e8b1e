import { Overloaded } from "./errors.ts"
import type { Outcome } from "./outcome.ts"
import type { RateLimitShare } from "./rate-limit.ts"
import { callerNameOfClientId } from "./signature.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

/** Returns the detail of the refusal `Throttled`. */
export function throttledDetailOf({ perSecond, burst, partitions }: RateLimitShare): string {
  return `${perSecond} ${burst} ${partitions}`
}

/** Returns the limit that a command has exceeded, or undefined if its outcome is not `Throttled`. */
export function exceededLimitOf(outcome: Outcome | undefined): RateLimitShare | undefined {
  if (outcome?._tag !== "Refused" || outcome.reason !== "Throttled") return undefined
  const [perSecond = 1, burst = 1, partitions = 1] = outcome.detail.split(" ").map(Number)
  return { perSecond, burst, partitions }
}

/** Returns the error for a call of `client` that was refused because of its caller's rate limit. */
export function rateLimitError(client: string, { perSecond, partitions }: RateLimitShare): Overloaded {
  const split = partitions > 1 ? `, of which each of the ${partitions} partitions allows an equal share` : ""
  const error = new Overloaded(
    `Caller ${JSON.stringify(callerNameOfClientId(client))} has exceeded its rate limit of ${perSecond} calls per second${split}`,
    "The command was not executed; call less often, or raise the limit under `rateLimits` in the manifest",
  )
  // `httpProblemOf` tells a rate limit from an outage by this property.
  return Object.defineProperty(error, "callsPerSecond", { value: perSecond })
}
