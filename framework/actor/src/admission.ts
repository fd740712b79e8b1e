import {
  type ByteReader,
  type ByteSlice,
  isStackOverflow,
  NO_VALUES,
  type Ownership,
  type RateLimitShare,
  readerOf,
  type RefusalReason,
  shouldCacheOutcomeForIdempotency,
  throttledDetailOf,
  type ValueForm,
} from "@lockstep/core"
import { accessDenialReason, type CallerIdentityMode, callerNameOf, messageDenialReason } from "./access.ts"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import { readArguments } from "./argument-bytes.ts"
import {
  argumentsOf,
  callDigestOf,
  hasIdempotencyKey,
  type IdempotentCall,
  idempotencyKeyOwnerOf,
} from "./idempotency.ts"
import type { KeyRetention } from "./idempotency-cache.ts"
import { type ReceivedMessage, type Action } from "./messaging.ts"
import { KEYS_METHOD } from "./key-listing.ts"
import type { ActorCall, CallGate } from "./quarantine.ts"
import { FrozenActor } from "./row.ts"
import { answersIn, type StoredAnswers } from "./stored-answers.ts"
import { type Ambient, determinismGuard } from "./guard.ts"
import { SCHEMA_THREW, type ValidationOptions, validateArgumentsAtReplica } from "./validation/enforcement.ts"
import { runUserCode, type UserCodeSite, UserCodeFailure } from "./user-code.ts"
import { isDeleting } from "./action-context.ts"
import { isEqualData } from "./values.ts"

// Replicas vote on the refusals in this file, and so on the order of its checks. Change either only with
// `SEMANTICS_VERSION`.

/** A method to call, and its class. */
export interface CalledMethod {
  readonly definition: ActorDefinition
  readonly member: ActorMethod
}

/** The sender of a call, and the state that decides its admission. */
export interface CallOrigin {
  /** The client's id. */
  readonly caller: string
  /** The log's time, which the schemas of a state machine see. Read only if a schema asks for the time. */
  readonly nowMs?: number
  /** Set if the call handles a message. It then has no client. */
  readonly message?: ReceivedMessage | undefined
  /** True for the arguments of a run. Like those of a message, they have passed their schemas before. */
  readonly isOfRun?: boolean
  /** Set if the class has too many undelivered messages or open runs to accept the call. Describes the limit. */
  readonly backlog?: string | undefined
  /** With `backlog`, the names of the actor's recurring timers. If it has any, the command runs, and `isKeptOverBacklog` decides. */
  readonly recurringTimers?: ReadonlyArray<string> | undefined
}

/** A call that has reached a partition, and the parts of that partition that may turn it away. */
export interface ArrivingCall extends ActorCall, Pick<CallOrigin, "caller" | "message"> {
  /** Undefined if no class has the method. */
  readonly definition: ActorDefinition | undefined
  /** Whether the actor is known to exist in the partition, which can save the check of its owner. */
  readonly isStored?: boolean
  /** Counts the call. Returns the caller's rate limit if the call exceeds it. */
  readonly throttle?: ((client: string) => RateLimitShare | undefined) | undefined
  readonly ownership?: Ownership | undefined
  readonly gate: CallGate | undefined
}

/** The idempotency keys of a call's actor. Only a call that has a key asks for them. */
export interface ActorKeys {
  readonly answers: StoredAnswers
  readonly retention: KeyRetention
}

/** A call's decoded arguments, with its idempotency key if it has one. */
export type SentCall = Array<unknown> | IdempotentCall

/** The reason why a call is not executed. */
export class Refusal {
  readonly reason: RefusalReason
  readonly detail: string

  constructor(reason: RefusalReason, detail: string) {
    this.reason = reason
    this.detail = detail
  }
}

/** Whether a call names an actor of another partition. A listing of keys names none. */
export function isMisplaced(call: ActorCall & Pick<ArrivingCall, "isStored">, ownership: Ownership): boolean {
  if (call.member === KEYS_METHOD.name) return false
  return (call.isStored !== true || ownership.storesForeignActors) && ownership.isForeign(call)
}

interface AdmissionOptions {
  readonly callers: CallerIdentityMode | undefined
  /** Whether the schemas of a client's call run under the determinism guard. Those of stored arguments always do. */
  readonly guardsSchemas: boolean
  /** False if several replicas may execute commands on one actor concurrently. */
  readonly supportsKeys: boolean
}

/**
 * The checks before a method runs, for every mode and for clients' calls and messages alike. An executor calls
 * `screen()` and `read()`, then loads the actor, and then calls `decide()`.
 *
 * A refusal says that nothing was executed, so the repetition of an executed command gets its stored outcome instead.
 * Only a call that is forbidden, unknown or in the wrong partition is refused without a look at its idempotency key.
 */
export class Admission {
  readonly #options: AdmissionOptions
  readonly #site: SchemaSite

  constructor(options: AdmissionOptions) {
    this.#site = new SchemaSite(options, (method, args, how) => this.argumentsProblemOf(method, args, how))
    this.#options = options
  }

  /**
   * Makes the checks that precede all user code: the actor's partition, the caller's rate limit, and the gate. A refusal
   * must pass `answerRefused()`.
   */
  screen(call: ArrivingCall): Refusal | undefined {
    const { definition, ownership } = call
    const exceeded = call.message === undefined ? call.throttle?.(call.caller) : undefined
    // Only the actor's own partition knows its idempotency keys.
    const mayRedirect = call.message === undefined && (exceeded === undefined || definition !== undefined)
    if (mayRedirect && ownership !== undefined && isMisplaced(call, ownership))
      return new Refusal("Moved", ownership.movedDetail)
    if (exceeded !== undefined) return new Refusal("Throttled", throttledDetailOf(exceeded))
    const stuck = definition && call.gate?.admit(call.type, call.key, call.member)
    return stuck === undefined ? undefined : new Refusal("Stuck", stuck)
  }

  /**
   * Returns the answer to a call that `screen()` has refused: an encoded outcome if its idempotency key has been
   * used. Runs no user code, because no watchdog limits a refused call, and that code may be the reason of the refusal.
   */
  answerRefused(
    refusal: Refusal,
    method: CalledMethod,
    args: ByteSlice,
    origin: CallOrigin,
    keysOf: () => ActorKeys,
  ): Refusal | Uint8Array {
    const mayRepeat = this.#options.supportsKeys && hasIdempotencyKey(args)
    if (!mayRepeat || refusal.reason === "Moved") return refusal
    const sent = this.read(method, readerOf(args), origin, NO_VALUES.wire)
    if (sent instanceof Refusal) return sent
    if (Array.isArray(sent)) return refusal
    // Only the schemas could tell whether further arguments are defaults.
    const extendsCall = (digest: string): boolean => leadingCountOf(method, sent.args, digest) >= 0
    const { answers, retention } = keysOf()
    return answersIn(answers)?.outcomeOf(sent, retention, extendsCall) ?? refusal
  }

  /** Makes the checks that need no actor, and returns the decoded call. */
  read(method: CalledMethod, args: ByteReader, origin: CallOrigin, form?: ValueForm): SentCall | Refusal {
    const { definition, member } = method
    const { caller, message } = origin
    const { callers } = this.#options
    const denied =
      message === undefined
        ? accessDenialReason(member, caller, callers)
        : messageDenialReason(member, message)
    if (denied !== undefined) return new Refusal("Forbidden", denied)
    const sent = readArguments(member, args, form)
    if (typeof sent === "string") return new Refusal("InvalidArgument", sent)
    if (Array.isArray(sent)) return sent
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
    keys: ActorKeys | undefined,
    origin: CallOrigin,
  ): Refusal | Uint8Array | undefined {
    const isFrozen = actor instanceof FrozenActor
    const { supportsKeys } = this.#options
    if (!Array.isArray(sent) && keys && supportsKeys) {
      const answers = answersIn(keys.answers)
      const outcome = answers?.outcomeOf(sent, keys.retention, (digest) =>
        this.addsOnlyDefaults(method, sent.args, digest),
      )
      if (outcome !== undefined) return outcome
      if (!isFrozen && answers?.isFull(keys.retention) === true) return new Refusal("Backlogged", KEYS_FULL)
    }
    if (isFrozen) {
      const isErased = actor.error === undefined
      return new Refusal("StateUnsupported", isErased ? `${ERASED}: ${actor.reason}` : actor.reason)
    }
    if (!Array.isArray(sent) && !supportsKeys) return new Refusal("InvalidArgument", NO_KEYS)
    return backlogRefusalOf(method.member, origin) ?? this.validate(method, argumentsOf(sent), origin)
  }

  /**
   * Whether `args` are those of the call with this digest, followed by default values. A caller fills those in, so its
   * repetition of a call changes when the method gains a parameter.
   */
  protected addsOnlyDefaults(method: CalledMethod, args: ReadonlyArray<unknown>, digest: string): boolean {
    const { member } = method
    const count = leadingCountOf(method, args, digest)
    const filled = args.slice(0, count)
    if (count < 0 || this.validate(method, filled) !== undefined) return false
    return args.every((argument, index) => index < count || isEqualData(argument, filled[index], member.form))
  }

  /**
   * Applies the method's present schemas, and writes default values into `args`. The arguments may have been stored
   * under earlier code: those of messages, timers and runs pass here too.
   *
   * A client's call must pass every check, at the time of `origin`. Stored arguments have done so when they were sent,
   * so their checks that read the clock are skipped: a date that had to lie in the future may have come since.
   */
  validate(method: CalledMethod, args: Array<unknown>, origin?: CallOrigin): Refusal | undefined {
    const problem =
      method.member.args === undefined
        ? this.argumentsProblemOf(method, args, STORED)
        : origin?.message !== undefined || origin?.isOfRun === true
          ? this.#storedProblemOf(method, args, origin)
          : this.#site.validate(method, args, origin)
    return problem === undefined ? undefined : new Refusal("InvalidArgument", problem)
  }

  /** A schema that must run whole, as for an instance, can skip no check. It gets a second try, at the time of `origin`. */
  #storedProblemOf(method: CalledMethod, args: Array<unknown>, origin: CallOrigin): string | undefined {
    const sent = args.slice()
    const problem = this.#site.validate(method, args, undefined)
    if (problem === undefined || this.#site.validate(method, sent, origin) !== undefined) return problem
    args.splice(0, args.length, ...sent)
    return undefined
  }

  protected argumentsProblemOf(
    { member }: CalledMethod,
    args: Array<unknown>,
    how: ValidationOptions,
  ): string | undefined {
    return validateArgumentsAtReplica(member, args, how)
  }

  /** Whether the outcome of a command that has run is stored under its idempotency key. */
  remembers(_method: CalledMethod, outcome: Uint8Array): boolean {
    return shouldCacheOutcomeForIdempotency(outcome)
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

/** Returns the number of leading arguments that make up the call with this digest, or -1. */
function leadingCountOf({ member }: CalledMethod, args: ReadonlyArray<unknown>, digest: string): number {
  if (args.length > (member.args?.length ?? 0)) return -1
  return args.findIndex((_, index) => callDigestOf(member, args.slice(0, index)) === digest)
}

export function backlogRefusalOf(member: ActorMethod, origin: CallOrigin): Refusal | undefined {
  const { backlog } = origin
  if (backlog === undefined || member.kind !== "command") return undefined
  if (origin.message !== undefined) return new Refusal("Backlogged", backlog)
  // The I/O of an asynchronous command could not be rolled back, and starting a run cancels no timer.
  const mayCancel = !member.isAsynchronous && member.workflow === undefined
  if (mayCancel && (origin.recurringTimers?.length ?? 0) > 0) return undefined
  return new Refusal("Backlogged", backlog)
}

const STORED: ValidationOptions = { needsEveryCheck: false }
const FROM_CLIENT: ValidationOptions = { needsEveryCheck: true }

/** The site of the schemas that are running. One instance serves all calls. */
class SchemaSite implements UserCodeSite {
  readonly kind = "schema"
  readonly key = undefined
  readonly #guardsSchemas: boolean
  #method: CalledMethod | undefined
  /** Undefined for stored arguments. */
  #origin: CallOrigin | undefined
  readonly #ambient: Ambient = {
    now: () => this.#origin?.nowMs ?? unavailable("the clock"),
    random: () => unavailable("Math.random"),
  }
  #problem: string | undefined
  readonly #validate: (method: CalledMethod, args: Array<unknown>) => void

  constructor(
    { guardsSchemas }: AdmissionOptions,
    problemOf: (method: CalledMethod, args: Array<unknown>, how: ValidationOptions) => string | undefined,
  ) {
    this.#validate = (method, args) =>
      void (this.#problem = problemOf(method, args, this.#origin === undefined ? STORED : FROM_CLIENT))
    this.#guardsSchemas = guardsSchemas
  }

  get isDeterministic(): boolean {
    return this.#guardsSchemas || this.#origin === undefined
  }

  get ambient(): Ambient | undefined {
    return this.#origin && this.#ambient
  }

  get rules(): UserCodeSite["rules"] {
    return this.#method?.definition.siteRules
  }

  get type(): string {
    return this.#method?.definition.type ?? ""
  }

  get member(): string | undefined {
    return this.#method?.member.name
  }

  /** Returns the reason why the arguments are invalid. The validators themselves judge a violation of determinism. */
  validate(method: CalledMethod, args: Array<unknown>, origin: CallOrigin | undefined): string | undefined {
    if (this.#method !== method) this.#method = method
    this.#origin = origin
    if (origin === undefined) determinismGuard.install() // only a state machine has done so already
    this.#problem = SCHEMA_THREW
    const failure = runUserCode(this, this.#validate, method, args)
    if (UserCodeFailure.is(failure) && method.member.form.kind !== "legacy" && isStackOverflow(failure.error))
      return "a schema has overflowed the stack"
    return this.#problem
  }
}

function unavailable(source: string): never {
  throw new TypeError(`a schema cannot use ${source} on a replica`)
}

const ERASED =
  "an earlier version of Lockstep has erased this actor, and `lockstep rescue` may rebuild it. The cause was"

const KEYS_FULL =
  "the actor's idempotency keys fill their budget, and none has outlived the class's `idempotencyPeriod`. Shorten the period or the results"

const NO_KEYS =
  "idempotency keys are not supported in this mode, because several replicas may execute commands concurrently. Omit the key"
