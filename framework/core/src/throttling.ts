import { Overloaded } from "./errors.ts"
import type { Outcome, RefusalReason } from "./outcome.ts"
import type { RateLimitShare } from "./rate-limit.ts"
import { callerNameOfClientId } from "./signature.ts"
import { clientReads } from "./client-capabilities.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

/**
 * Returns the refusal of a command whose class has too many undelivered messages. A client of an earlier
 * version of Lockstep gets `InvalidArgument`, which also tells it that nothing was executed.
 */
export function backloggedRefusalFor(
  client: string,
  detail: string,
): readonly [reason: RefusalReason, detail: string] {
  return [clientReads(client, "Backlogged") ? "Backlogged" : "InvalidArgument", detail]
}

/**
 * Returns the refusal of a command that exceeds its caller's rate limit. A client of an earlier version of
 * Lockstep gets `InvalidArgument`, which also tells it that nothing was executed.
 */
export function throttledRefusalFor(
  client: string,
  { perSecond, burst, partitions }: RateLimitShare,
): readonly [reason: RefusalReason, detail: string] {
  return clientReads(client, "Throttled")
    ? ["Throttled", `${perSecond} ${burst} ${partitions}`]
    : ["InvalidArgument", `the caller has exceeded its rate limit of ${perSecond} calls per second`]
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
