import { accessDenialReason, type CallerIdentityMode } from "./access.ts"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import { keyListingDenialReason } from "./key-listing.ts"

/**
 * Returns the reason why this client may not read a class's events, or undefined if it may. An event does not say
 * which method has emitted it, so without the option `events` the client must be on every list of callers.
 */
export function eventsDenialReason(
  definition: ActorDefinition,
  client: string,
  callers: CallerIdentityMode | undefined,
): string | undefined {
  const { subscribers, members } = definition
  if (subscribers !== undefined) {
    const allow = subscribers === "anyone" ? undefined : subscribers
    return accessDenialReason({ allow }, client, callers, "the `events` option")
  }
  const closed = members.values().find((one) => listsCallers(one) && accessDenialReason(one, client, callers))
  return (
    keyListingDenialReason(definition, client, callers) ??
    (closed &&
      `the caller may not call ${closed.target}, whose events it would see. Name the subscribers with \`events: { allow }\` in @Replicated`)
  )
}

/** A list of only actors marks a handler as internal, and ranks no caller above another. */
export function listsCallers({ allow }: ActorMethod): boolean {
  return allow !== undefined && (allow.size === 0 || allow.values().some((name) => !name.includes(":")))
}
