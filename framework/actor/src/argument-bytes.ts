import {
  type ByteReader,
  type CanonicalValue,
  decodeFrom,
  Malformed,
  Unsupported,
  type ValueForm,
} from "@lockstep/core"
import type { ActorMethod } from "./actor-class.ts"
import { type IdempotentCall, readIdempotentCall } from "./idempotency.ts"
import { hasInstanceIndexesArgument } from "./rehydrate.ts"

// Replicas vote on the error texts in this file. Change these texts only with `SEMANTICS_VERSION`.

/**
 * Decodes a call's arguments. If the call is a command with an idempotency key, returns the key together with
 * the arguments. The bytes come from a client and may be forged, so invalid bytes produce an error message as
 * the return value instead of an exception.
 */
export function readArguments(
  member: ActorMethod,
  reader: ByteReader,
  form: ValueForm = member.form.kind === "legacy" ? member.form : member.form.values.arguments,
): Array<unknown> | IdempotentCall | string {
  let sent: CanonicalValue
  let keyed: IdempotentCall | undefined
  try {
    sent = decodeFrom(reader, form)
    reader.end()
    keyed = Array.isArray(sent) ? undefined : readIdempotentCall(member, sent)
  } catch (cause) {
    if (cause instanceof Malformed || cause instanceof Unsupported)
      return `the arguments are malformed: ${cause.message}`
    throw cause
  }
  const args = keyed?.args ?? sent
  if (!Array.isArray(args)) return NOT_A_LIST
  // queries change nothing, so they are not deduplicated
  if (keyed !== undefined && member.kind === "command") return keyed
  return args // freshly decoded, so safe to mutate
}

export const NOT_A_LIST = "the arguments are not a list"

/** Returns an error text if the method does not accept this number of arguments. */
export function argumentCountProblem(member: ActorMethod, args: ReadonlyArray<unknown>): string | undefined {
  const min = member.argumentsMin
  const max = member.args?.length ?? member.parameters
  if (
    args.length < min ||
    (args.length > max && !(args.length === max + 1 && hasInstanceIndexesArgument(member.args, args)))
  )
    return `${args.length} arguments were given, and ${min === max ? max : `${min} or ${max}`} are taken`
  return undefined
}

/** Whether the method expects an `ActorContext` parameter after these validated arguments. */
export function needsContextArgument(member: ActorMethod, args: ReadonlyArray<unknown>): boolean {
  return member.args === undefined ? args.length < member.parameters : member.lastParameter !== "argument"
}
