import { type ActorDefinition, callMethod, type ActorMethod } from "@lockstep/actor"

/**
 * Calls a method for a checker's reference model and applies the class's `onError` policy. Rolls back from a
 * plain copy, so that it shares no rollback code with the replicas.
 */
export function callAtomically(
  { onError }: ActorDefinition,
  member: ActorMethod,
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
