import { callerNameOfClientId, isOperatorClient } from "@lockstep/core"
import type { ActorMethod } from "./actor-class.ts"
import { type ReceivedMessage, senderNameOf } from "./messaging.ts"

/**
 * Whether a replica can trust the caller name in a client id.
 *
 * - `"named"`: each client id contains an authenticated caller name, because clients sign their requests.
 * - `"anonymous"`: client ids are not authenticated, so methods with an `allow` list refuse every call.
 * - `"unrestricted"`: client ids are not authenticated, and `allow` lists are ignored. Used by simulations.
 */
export type CallerIdentityMode = "anonymous" | "named" | "unrestricted"

/** Returns the caller's name, or undefined if callers are not authenticated. */
export function callerNameOf(client: string, callers: CallerIdentityMode | undefined): string | undefined {
  return callers === "named" ? callerNameOfClientId(client) : undefined
}

/** Returns the reason why this client may not call the method, or undefined if it may. `owner` names what has the list. */
export function accessDenialReason(
  { allow }: Pick<ActorMethod, "allow">,
  client: string,
  callers: CallerIdentityMode | undefined,
  owner = "the method",
): string | undefined {
  if (isOperatorClient(client)) return "the operator's key cannot call actors"
  if (allow === undefined || callers === "unrestricted") return undefined
  if (callers !== "named")
    return `${owner} has an \`allow\` list, but the group is not signed, so callers cannot be authenticated`
  const name = callerNameOfClientId(client)
  if (name === undefined) return `${owner} has an \`allow\` list, but the client has no \`callerName\``
  return allow.has(name) ? undefined : `caller ${JSON.stringify(name)} is not in ${owner}'s \`allow\` list`
}

/**
 * Returns the reason why a message may not call the method, or undefined if it may. An `allow` list names a
 * sender as `<group>:<class>`, and either part may be `*`.
 */
export function messageDenialReason({ allow }: ActorMethod, message: ReceivedMessage): string | undefined {
  if (allow === undefined) return undefined
  const { group, type } = message.sender
  const name = senderNameOf(message)
  const isAllowed = [name, `${group}:*`, `*:${type}`, "*:*"].some((pattern) => allow.has(pattern))
  return isAllowed ? undefined : `sender ${JSON.stringify(name)} is not in the method's \`allow\` list`
}
