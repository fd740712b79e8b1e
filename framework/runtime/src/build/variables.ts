import { digest, SEMANTICS_VERSION } from "@lockstep/core"
import { coversVariables } from "./earlier/versions.ts"

/** Environment variables that the classes read, by name. */
export type Variables = Readonly<Record<string, string>>

const PART_PREFIX = "variable "

/** Returns one part of a build for each variable. A part holds a digest, because the log and messages show it. */
export function variablePartsOf(variables: Variables): ReadonlyArray<readonly [string, string]> {
  return Object.entries(variables)
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, value]) => [`${PART_PREFIX}${name}`, digest(Buffer.from(value)).slice(0, 16)])
}

/** Adds the variables that differ from those of the active build to a replica's reason to wait. */
export function withVariableAdvice(reason: string, differences: ReadonlyArray<string> = []): string {
  const names = differences.flatMap((one) => (one.startsWith(PART_PREFIX) ? (one.split(" ")[1] ?? []) : []))
  if (names.length === 0) return reason
  const [, active = SEMANTICS_VERSION] =
    differences.find((one) => one.startsWith("framework "))?.split(" ") ?? []
  if (!coversVariables(Number(active)))
    return `${reason}. The earlier version of Lockstep has not recorded the values of ${names.join(", ")}. If its replicas were killed, see docs/operating/upgrading-lockstep.md#after-a-crash`
  return `${reason}. To run the group's build, put ${names.join(", ")} back as before, and restart this replica. Change a variable with \`lockstep upgrade\`, or by restarting one replica at a time`
}
