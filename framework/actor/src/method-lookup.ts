import { LEGACY_FORM } from "@lockstep/core"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import type { ActorContext } from "./actor-context.ts"
import { EXPIRE_METHOD, type ReceivedMessage } from "./messaging.ts"
import type { ExecutionRules } from "./execution-rules.ts"

/** Returns the method that a call or a message names. Only a timer of the class itself can expire an actor. */
export function findMethod(
  { type, members }: ActorDefinition,
  name: string,
  message?: ReceivedMessage,
): ActorMethod | undefined {
  const isExpiry = name === EXPIRE_METHOD && message?.kind === "timer" && message.sender.type === type
  return isExpiry ? EXPIRE : members.get(name)
}

/** Returns a method as the rules of an entry or a run read it. */
export function methodUnder(rules: MethodRules, member: ActorMethod): ActorMethod {
  return rules.readsDeclarations ? member : (member.earlier ?? member)
}

/** Returns a copy of a definition, with its methods as these rules read them. */
export function definitionUnder(rules: MethodRules, definition: ActorDefinition): ActorDefinition {
  if (rules.readsDeclarations) return definition
  const members = new Map(
    Array.from(definition.members, ([name, member]) => [name, methodUnder(rules, member)]),
  )
  return { ...definition, members }
}

type MethodRules = Pick<ExecutionRules, "readsDeclarations">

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
