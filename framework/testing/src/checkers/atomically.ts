import { type ActorDefinition, callMethod, type Member } from "@lockstep/actor"

/** Calls a method as the checkers' oracles do. Rollback is by a plain copy, independent of the replicas' way. */
export function callAtomically(
  { onError }: ActorDefinition,
  member: Member,
  actor: object,
  args: Array<unknown>,
): unknown {
  if (onError === "keep") return callMethod(member, actor, args)
  const before = structuredClone({ ...actor })
  try {
    return callMethod(member, actor, args)
  } catch (error) {
    for (const field of Object.keys(actor)) Reflect.deleteProperty(actor, field)
    Object.assign(actor, before)
    throw error
  }
}
