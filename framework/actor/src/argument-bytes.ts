import { type ByteReader, type Canonical, decodeFrom, Malformed } from "@lockstep/core"
import type { Member } from "./actor-class.ts"
import { type KeyedCall, readKeyedCall } from "./idempotency.ts"
import { isToRemake } from "./remade.ts"

/** The arguments, with their key where a command has one; or what is wrong with them: a forged envelope may hold anything. */
export function readArguments(member: Member, reader: ByteReader): Array<unknown> | KeyedCall | string {
  let sent: Canonical
  try {
    sent = decodeFrom(reader)
    reader.end()
  } catch (cause) {
    if (cause instanceof Malformed) return `the arguments are malformed: ${cause.message}`
    throw cause
  }
  const keyed = Array.isArray(sent) ? undefined : readKeyedCall(member, sent)
  const args = keyed?.args ?? sent
  if (!Array.isArray(args)) return "the arguments are not a list"
  if (keyed !== undefined && member.kind === "command") return keyed // a query changes nothing, so it is asked anew
  return args // made for this call, so it may be changed
}

/** The reason why the method does not take this many arguments, if it does not. */
export function countProblem(member: Member, args: ReadonlyArray<unknown>): string | undefined {
  const min = member.argumentsMin
  const max = member.args?.length ?? member.parameters
  if (args.length < min || (args.length > max && !(args.length === max + 1 && isToRemake(member.args, args))))
    return `${args.length} arguments were given, and ${min === max ? max : `${min} or ${max}`} are taken`
  return undefined
}

/** Whether the context follows these arguments, which a replica has accepted. */
export function takesContext(member: Member, args: ReadonlyArray<unknown>): boolean {
  return member.args === undefined ? args.length < member.parameters : member.lastParameter !== "argument"
}
