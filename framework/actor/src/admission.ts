import { backloggedRefusalFor, type ByteReader, type RefusalReason, isStackOverflow } from "@lockstep/core"
import { accessDenialReason, type CallerIdentityMode, callerNameOf, messageDenialReason } from "./access.ts"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import { argumentCountProblem, readArguments } from "./argument-bytes.ts"
import type { ExecutionRules } from "./execution-rules.ts"
import {
  argumentsOf,
  callDigestOf,
  type IdempotencyCache,
  type IdempotentCall,
  idempotencyKeyOwnerOf,
} from "./idempotency.ts"
import { type ReceivedMessage, type Action } from "./messaging.ts"
import { FrozenActor } from "./row.ts"
import { SCHEMA_THREW, validateArgumentsAtReplica } from "./validation/enforcement.ts"
import { runUserCode, type UserCodeSite, UserCodeFailure } from "./user-code.ts"
import { isDeleting } from "./action-context.ts"
import { isEqualData } from "./values.ts"

// Replicas vote on the refusals in this file, and so on the order of its checks. Change either only with
// `SEMANTICS_VERSION`.

/** A method to call, and the execution rules that apply. */
export interface CalledMethod {
  readonly definition: ActorDefinition
  readonly member: ActorMethod
  readonly rules: ExecutionRules
}

/** The sender of a call, the time of the call, and the state that decides its admission. */
export interface CallOrigin {
  /** The client's id. */
  readonly caller: string
  /** Set if the call handles a message. It then has no client. */
  readonly message?: ReceivedMessage | undefined
  readonly nowMs: number
  /** Set if the class has too many undelivered messages or open runs to accept the call. Describes the limit. */
  readonly backlog?: string | undefined
  /** With `backlog`, the names of the actor's recurring timers. If it has any, the command runs, and `isKeptOverBacklog` decides. */
  readonly recurringTimers?: ReadonlyArray<string> | undefined
}

/** A call's decoded arguments, with its idempotency key if it has one. */
type SentCall = Array<unknown> | IdempotentCall

/** The reason why a call is not executed. */
export class Refusal {
  readonly reason: RefusalReason
  readonly detail: string

  constructor(reason: RefusalReason, detail: string) {
    this.reason = reason
    this.detail = detail
  }
}

interface AdmissionOptions {
  readonly callers: CallerIdentityMode | undefined
  /** Whether schemas run under the determinism guard. */
  readonly guardsSchemas: boolean
  /** False if several replicas may execute commands on one actor concurrently. */
  readonly supportsKeys: boolean
}

/**
 * The checks before a method runs, for every mode and for clients' calls and messages alike. An executor calls
 * `read()`, then loads the actor, and then calls `decide()`. Only a caller's rate limit comes earlier.
 */
export class Admission {
  readonly #options: AdmissionOptions
  readonly #site: SchemaSite

  constructor(options: AdmissionOptions) {
    this.#site = new SchemaSite(options)
    this.#options = options
  }

  /** Makes the checks that need no actor, and returns the decoded call. */
  read(method: CalledMethod, args: ByteReader, origin: CallOrigin): SentCall | Refusal {
    const { definition, member, rules } = method
    const { caller, message } = origin
    const { callers } = this.#options
    const backlogged = rules.backlogRefusesRepetitions ? backlogRefusalOf(member, origin) : undefined
    if (backlogged !== undefined) return backlogged
    const denied =
      message === undefined
        ? accessDenialReason(member, caller, callers)
        : messageDenialReason(member, message)
    if (denied !== undefined) return new Refusal("Forbidden", denied)
    const sent = readArguments(member, args)
    if (typeof sent === "string") return new Refusal("InvalidArgument", sent)
    const miscount = rules.validatesArguments ? undefined : argumentCountProblem(member, argumentsOf(sent))
    if (miscount !== undefined) return new Refusal("InvalidArgument", miscount)
    if (Array.isArray(sent) || !rules.ownsKeys) return sent
    return { ...sent, owner: idempotencyKeyOwnerOf(definition, callerNameOf(caller, callers)) }
  }

  /**
   * Makes the remaining checks. Returns undefined if the method may run; the call's arguments then hold their
   * default values. Returns an encoded outcome if the call's idempotency key has been used.
   */
  decide(
    method: CalledMethod,
    sent: SentCall,
    actor: object | undefined,
    answers: IdempotencyCache | undefined,
    origin: CallOrigin,
  ): Refusal | Uint8Array | undefined {
    if (actor instanceof FrozenActor) {
      const isErased = method.rules.keepsValues && actor.error === undefined
      return new Refusal("StateUnsupported", isErased ? `${ERASED}: ${actor.reason}` : actor.reason)
    }
    if (!Array.isArray(sent)) {
      if (!this.#options.supportsKeys) return new Refusal("InvalidArgument", NO_KEYS)
      // A refusal says that nothing was executed, so neither a backlog nor a stricter schema may refuse a repetition.
      const outcome = answers?.outcomeOf(sent, origin.nowMs, (digest) =>
        this.#addsOnlyDefaults(method, sent.args, digest),
      )
      if (outcome !== undefined) return outcome
    }
    return backlogRefusalOf(method.member, origin) ?? this.validate(method, argumentsOf(sent))
  }

  /**
   * Whether `args` are those of the call with this digest, followed by default values. A caller fills those in, so its
   * repetition of a call changes when the method gains a parameter.
   */
  #addsOnlyDefaults(method: CalledMethod, args: ReadonlyArray<unknown>, digest: string): boolean {
    const { member, rules } = method
    if (!rules.repeatsWithDefaults || args.length > (member.args?.length ?? 0)) return false
    const count = args.findIndex((_, index) => callDigestOf(member, args.slice(0, index)) === digest)
    const filled = args.slice(0, count)
    if (count < 0 || this.validate(method, filled) !== undefined) return false
    return args.every((argument, index) => index < count || isEqualData(argument, filled[index], member.form))
  }

  /**
   * Applies the method's present schemas, and writes default values into `args`. The arguments may have been stored
   * under earlier code: those of messages, timers and runs pass here too.
   */
  validate(method: CalledMethod, args: Array<unknown>): Refusal | undefined {
    const { member, rules } = method
    if (!rules.validatesArguments) return undefined
    const problem =
      member.args === undefined
        ? validateArgumentsAtReplica(member, args, rules)
        : this.#site.validate(method, args)
    return problem === undefined ? undefined : new Refusal("InvalidArgument", problem)
  }
}

/**
 * Whether a command that has run in spite of a full backlog keeps its changes: it must end one of the actor's
 * recurring timers, and set none. The executor rolls back any other, and refuses it.
 */
export function isKeptOverBacklog(
  actions: ReadonlyArray<Action>,
  recurringTimers: ReadonlyArray<string> = [],
): boolean {
  if (isDeleting(actions)) return true
  if (actions.some((action) => action._tag === "Send" && (action.timer?.everyMs ?? 0) > 0)) return false
  return actions.some((action) => action._tag === "Cancel" && recurringTimers.includes(action.name))
}

function backlogRefusalOf(member: ActorMethod, origin: CallOrigin): Refusal | undefined {
  const { backlog } = origin
  if (backlog === undefined || member.kind !== "command") return undefined
  if (origin.message !== undefined) return new Refusal("Backlogged", backlog)
  // The I/O of an asynchronous command could not be rolled back, and starting a run cancels no timer.
  const mayCancel = !member.isAsynchronous && member.workflow === undefined
  if (mayCancel && (origin.recurringTimers?.length ?? 0) > 0) return undefined
  return new Refusal(...backloggedRefusalFor(origin.caller, backlog))
}

/** The site of the schemas that are running. One instance serves all calls. */
class SchemaSite implements UserCodeSite {
  readonly kind = "schema"
  readonly key = undefined
  readonly isDeterministic: boolean
  #method: CalledMethod | undefined
  #problem: string | undefined

  constructor({ guardsSchemas }: AdmissionOptions) {
    this.isDeterministic = guardsSchemas
  }

  get rules(): UserCodeSite["rules"] {
    return this.#method?.rules
  }

  get type(): string {
    return this.#method?.definition.type ?? ""
  }

  get member(): string | undefined {
    return this.#method?.member.name
  }

  /** Returns the reason why the arguments are invalid. The validators themselves judge a violation of determinism. */
  validate(method: CalledMethod, args: Array<unknown>): string | undefined {
    if (this.#method !== method) this.#method = method
    this.#problem = SCHEMA_THREW
    const failure = runUserCode(this, this.#validate, method, args)
    if (UserCodeFailure.is(failure) && method.member.form.kind !== "legacy" && isStackOverflow(failure.error))
      return "a schema has overflowed the stack"
    return this.#problem
  }

  readonly #validate = ({ member, rules }: CalledMethod, args: Array<unknown>): void => {
    this.#problem = validateArgumentsAtReplica(member, args, rules)
  }
}

const ERASED =
  "an earlier version of Lockstep has erased this actor, and `lockstep rescue` may rebuild it. The cause was"

const NO_KEYS =
  "idempotency keys are not supported in this mode, because several replicas may execute commands concurrently. Omit the key"
