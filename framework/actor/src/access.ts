import { callerOf } from "@lockstep/core"
import type { Member } from "./actor-class.ts"

/**
 * Whether a replica knows who calls. `"named"`: client ids name their callers, as in a signed group.
 * `"anonymous"`: they prove nothing. `"unrestricted"`: anonymous, and `allow` is ignored, for simulations.
 */
export type Callers = "anonymous" | "named" | "unrestricted"

/** The caller's name, if the replica may believe it. */
export function callerNameOf(client: string, callers: Callers | undefined): string | undefined {
  return callers === "named" ? callerOf(client) : undefined
}

/** The reason why this client may not call the method, if there is one. */
export function accessProblem(
  { allow }: Member,
  client: string,
  callers: Callers | undefined,
): string | undefined {
  if (allow === undefined || callers === "unrestricted") return undefined
  if (callers !== "named") return "the method has an `allow` list, and only a signed group knows its callers"
  const name = callerOf(client)
  if (name === undefined) return "the method has an `allow` list, and the client has no `callerName`"
  return allow.has(name) ? undefined : `caller ${JSON.stringify(name)} is not in the method's \`allow\` list`
}
