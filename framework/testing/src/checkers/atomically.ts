import { copyState, Unsupported } from "@lockstep/core"
import { type ActorDefinition, callMethod, type ActorMethod } from "@lockstep/actor"

/**
 * Calls an actor method on behalf of a checker's reference model. If the method throws, the actor's state is
 * rolled back, unless the class sets `onError: "keep"`. The rollback restores a copy, and so does not share
 * the journal with the replicas under test.
 */
export function callMethodWithRollback(
  { onError, values }: ActorDefinition,
  member: ActorMethod,
  actor: object,
  args: Array<unknown>,
): unknown {
  if (onError === "keep") return callMethod(member, actor, args)
  const before = copyState(actor, values.wire, { accepts: "losses" })
  if (before instanceof Unsupported) throw before
  try {
    return callMethod(member, actor, args)
  } catch (error) {
    for (const field of Object.keys(actor)) Reflect.deleteProperty(actor, field)
    Object.assign(actor, before.fields)
    throw error
  }
}
