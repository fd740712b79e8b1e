import type { ActorCallTarget } from "@lockstep/actor"
import { Forbidden, type LockstepError } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { describeCallee } from "./pending-call.ts"

/** Returns the error for a call that is not sent, because the servers reject the client's login. */
export function loginRejectedError(callee: ActorCallTarget, { refusal = "" }: Connection): Forbidden {
  return new Forbidden(describeCallee(callee), refusal.replace(/\.$/, ""), "")
}

/**
 * Puts the reason why the servers refuse the connection, if they do, in front of a call's error. The error
 * keeps its class, which says whether the call may have taken effect before the refusal.
 */
export function addRefusalToMessage(error: LockstepError, { refusal }: Connection): void {
  if (refusal === undefined || error.message.startsWith(PREFIX)) return // calls may share an error
  const message = `${PREFIX}${refusal.replace(/\.?$/, ".")} ${error.message}`
  if (error.stack !== undefined) error.stack = error.stack.replace(error.message, () => message)
  error.message = message
}

const PREFIX = "This client is disconnected: "
