import { type ActorDefinition, callMethod, type ActorMethod } from "@lockstep/actor"

/**
 * Calls an actor method on behalf of a checker's reference model. If the method throws, the actor's state is
 * rolled back, unless the class sets `onError: "keep"`. The rollback restores a simple deep copy, so that the
 * checker shares no rollback code with the replicas under test.
 */
export function callMethodWithRollback(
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
