import {
  type ByteReader,
  type ByteSlice,
  isOutcomeOfExecutedCommand,
  isRolledBackOutcome,
  readsMoved,
  type ValueForm,
} from "@lockstep/core"
import {
  type ActorKeys,
  Admission,
  type ArrivingCall,
  backlogRefusalOf,
  type CalledMethod,
  type CallOrigin,
  Refusal,
  type SentCall,
} from "../admission.ts"
import { argumentCountProblem, NOT_A_LIST } from "../argument-bytes.ts"
import { argumentsOf } from "../idempotency.ts"
import { hasInstanceIndexesArgument } from "../rehydrate.ts"
import { FrozenActor } from "../row.ts"
import { validateArgumentsAtReplica, type ValidationOptions } from "../validation/enforcement.ts"

/** A state machine's admission, which also makes the checks of earlier execution rules, in their order. */
export class ReplayingAdmission extends Admission {
  /** Up to version 4, the rate limit precedes the check of the actor's partition. */
  override screen(call: ArrivingCall): Refusal | undefined {
    if (call.definition === undefined || call.definition.semantics >= 5) return super.screen(call)
    const exceeded = call.throttle?.(call.caller)
    const ownership = exceeded === undefined ? call.ownership : undefined
    return super.screen({ ...call, ownership, throttle: () => exceeded })
  }

  /**
   * Up to version 4, a refused call's idempotency key is not looked up. Version 5 looks it up even in the wrong
   * partition, for a client that cannot follow `Moved`.
   */
  override answerRefused(
    refusal: Refusal,
    method: CalledMethod,
    args: ByteSlice,
    origin: CallOrigin,
    keysOf: () => ActorKeys,
  ): Refusal | Uint8Array {
    if (method.definition.semantics <= 4) return refusal
    const isFinal = refusal.reason === "Moved" && !readsMoved(origin.caller)
    const given = isFinal ? new Refusal("InvalidArgument", refusal.detail) : refusal
    const answer = super.answerRefused(given, method, args, origin, keysOf)
    return answer === given ? refusal : answer
  }

  /**
   * Up to version 3, a full backlog precedes every other check. Version 2 counts the arguments here.
   * Up to version 5, a call with `passed` is malformed.
   */
  override read(
    method: CalledMethod,
    args: ByteReader,
    origin: CallOrigin,
    form?: ValueForm,
  ): SentCall | Refusal {
    const version = method.definition.semantics
    const backlogged = version <= 3 ? backlogRefusalOf(method.member, origin) : undefined
    const sent = backlogged ?? super.read(method, args, origin, form)
    if (version > 5 || sent instanceof Refusal) return sent
    if (!Array.isArray(sent) && sent.passed !== undefined) return new Refusal("InvalidArgument", NOT_A_LIST)
    if (version > 2) return sent
    const miscount = argumentCountProblem(method.member, argumentsOf(sent))
    return miscount === undefined ? sent : new Refusal("InvalidArgument", miscount)
  }

  /** Up to version 4, a frozen actor also refuses the repetition of an executed command. */
  override decide(
    method: CalledMethod,
    sent: SentCall,
    actor: object | undefined,
    keys: ActorKeys | undefined,
    origin: CallOrigin,
  ): Refusal | Uint8Array | undefined {
    if (method.definition.semantics <= 4 && actor instanceof FrozenActor)
      return new Refusal("StateUnsupported", actor.reason)
    return super.decide(method, sent, actor, keys, origin)
  }

  /** Version 2 applies no schemas. Up to version 5, every call skips the checks that stored arguments skip. */
  override validate(method: CalledMethod, args: Array<unknown>, origin?: CallOrigin): Refusal | undefined {
    const version = method.definition.semantics
    return version <= 2 ? undefined : super.validate(method, args, version <= 5 ? undefined : origin)
  }

  /** Version 2 forgets the key of a call that it has refused after running it, although the changes stay. */
  override remembers(method: CalledMethod, outcome: Uint8Array): boolean {
    if (method.definition.semantics > 2) return super.remembers(method, outcome)
    return !isRolledBackOutcome(outcome) && isOutcomeOfExecutedCommand(outcome)
  }

  /** Up to version 3, a call with further arguments is another call, even if they are the defaults. */
  protected override addsOnlyDefaults(
    method: CalledMethod,
    args: ReadonlyArray<unknown>,
    digest: string,
  ): boolean {
    return method.definition.semantics > 3 && super.addsOnlyDefaults(method, args, digest)
  }

  /** Up to version 3, a stored call's instances do not survive a new parameter, and a refusal lists no issues. */
  protected override argumentsProblemOf(
    method: CalledMethod,
    args: Array<unknown>,
    how: ValidationOptions,
  ): string | undefined {
    if (method.definition.semantics > 3) return super.argumentsProblemOf(method, args, how)
    const problem = validateArgumentsAtReplica(method.member, args, {
      endsWithIndexes: hasInstanceIndexesArgument,
    })
    return problem?.replace(/^(argument \d+ does not match its schema).*/s, "$1")
  }
}
