import { LEGACY_FORM } from "@lockstep/core"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import type { ActorContext } from "./actor-context.ts"
import { EXPIRE_METHOD, type ReceivedMessage } from "./messaging.ts"

/** Returns the method that a call or a message names. Only a timer of the class itself can expire an actor. */
export function findMethod(
  { type, members }: ActorDefinition,
  name: string,
  message?: ReceivedMessage,
): ActorMethod | undefined {
  const isExpiry = name === EXPIRE_METHOD && message?.kind === "timer" && message.sender.type === type
  return isExpiry ? EXPIRE : members.get(name)
}

/** Whether a command that is kept creates its actor. The start of a run and an expiry write no field. */
export function mayCreateActor(method: {
  readonly definition: ActorDefinition
  readonly member: ActorMethod
}): boolean {
  const { definition, member } = method
  return (member.workflow === undefined && member !== EXPIRE) || definition.isCreatedByRunsAndKeys
}

const EXPIRE: ActorMethod = {
  name: EXPIRE_METHOD,
  target: EXPIRE_METHOD,
  kind: "command",
  isAsynchronous: false,
  args: undefined,
  returns: undefined,
  form: LEGACY_FORM,
  allow: undefined,
  lastParameter: "context",
  parameters: 1,
  argumentsMin: 0,
  hints: [],
  implementation: (context) => (context as ActorContext).delete(), // the only parameter is the context
}
