import { linkGroups } from "@lockstep/operator"
import { errorMessageOf } from "@lockstep/operator/text"
import { printStderr } from "../subcommand.ts"
import type { GroupRequirements } from "./probe.ts"
import type { DevReplicas } from "./replicas.ts"

/**
 * Links all running groups that have a class with `messaging: true`, and updates the classes that the links list.
 * The new code runs already, so a failure is only reported.
 */
export async function linkDevGroups(
  { servers, groups }: DevReplicas,
  needs: GroupRequirements,
  signal: AbortSignal,
): Promise<void> {
  const types = new Set(needs.classes.flatMap(({ type, messaging }) => (messaging === true ? type : [])))
  const names = groups.flatMap(({ group, classes }) => (classes.some((type) => types.has(type)) ? group : []))
  if (names.length < 2) return
  await linkGroups({ servers, groups: names }).catch((cause: unknown) => {
    signal.throwIfAborted()
    printStderr(
      `Could not link the groups ${names.join(", ")}, so messages between them may fail. Restart lockstep dev. Cause: ${errorMessageOf(cause)}`,
    )
  })
}
