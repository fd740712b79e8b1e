import { ownWork, sharedTables, type ValueClasses, type ValueForm } from "@lockstep/core"
import { type Ambient, determinismGuard, type Nondeterminism } from "./guard.ts"
import {
  currentScope,
  enterScopeOf,
  leaveScope,
  type UserCode,
  type UserCodeKind,
  nameOf,
} from "./async-scope.ts"

export type { UserCode, UserCodeKind }

/**
 * A place at which the framework calls user code. The names are read only for reports, so a hot path can reuse one
 * site whose names are getters.
 */
export interface UserCodeSite extends UserCode {
  /** Whether the code runs under the determinism guard. */
  readonly isDeterministic: boolean
  /** The clock and randomness of deterministic code. Without them, `Date.now` and `Math.random` throw. */
  readonly ambient?: Ambient | undefined
  /** Names the code in a `Nondeterminism` error. Replicas vote on this text. */
  readonly describe?: () => string
  /** The rules of deterministic code. Without them, it behaves as under the earliest rules. */
  readonly rules?: SiteRules | undefined
  /** The value classes for the tables that the code creates. Default: all that the process has declared. */
  readonly values?: ValueClasses | undefined
}

/** The rules that apply inside user code. Other copies of the framework read them too. */
export interface SiteRules {
  /** Whether `Temporal` has the clock, time zone and locale of `Date`. If not, only `Temporal.Now` is refused. */
  readonly guardsTemporal: boolean
  /** Whether `instanceof` compares the `static code` of an ActorError's subclass. */
  readonly comparesErrorCodes: boolean
  /** Whether a table's range refuses a `limit` that is not a number. If not, null counts as 0. */
  readonly checksRangeLimit: boolean
}

export const SITE_RULES: SiteRules = {
  guardsTemporal: true,
  comparesErrorCodes: true,
  checksRangeLimit: true,
}

/**
 * Calls `code` with the given arguments. This is the only way into user code, in every mode. Returns a
 * {@link UserCodeFailure} if the code throws or breaks a rule of determinism. Otherwise it allocates only an
 * asynchronous scope, if the call gets one.
 */
export function runUserCode<Result, A = void, B = void, C = void>(
  site: UserCodeSite,
  code: (a: A, b: B, c: C) => Result,
  a?: A,
  b?: B,
  c?: C,
): Result | UserCodeFailure {
  const outer = shared.site
  const { isDeterministic } = site
  let result: Result | UserCodeFailure
  const scope = enterScopeOf(site)
  shared.site = site
  userCodeProgress[0] = (userCodeProgress[0] ?? 0) + 1
  if (isDeterministic) determinismGuard.enter(site.describe ?? describeUnknown, site.ambient, rulesOfSite)
  try {
    result = code(a as A, b as B, c as C) // an argument is omitted only if `code` does not take it
  } catch (error) {
    result = new UserCodeFailure(error, undefined)
  }
  shared.site = outer
  if (scope !== undefined) leaveScope(scope)
  const violation = isDeterministic ? determinismGuard.leave() : undefined
  return violation === undefined ? result : failureOf(violation, result)
}

function failureOf(violation: Nondeterminism, result: unknown): UserCodeFailure {
  return new UserCodeFailure(UserCodeFailure.is(result) ? result.error : violation, violation)
}

/**
 * Runs the framework's part of a call that user code makes, which may enter other user code. The caller's site and
 * guard come back even after a stack overflow.
 */
export function beneathUserCode<Result>(work: () => Result): Result {
  const { site } = shared
  try {
    return determinismGuard.nested(work)
  } finally {
    shared.site = site
  }
}

/** Leaves the user code that V8 has terminated, which runs no `finally` block. */
export function abandonUserCode(): void {
  shared.site = undefined
  ownWork.isRunning = false
  ownWork.isInTransaction = false
  determinismGuard.abandon()
}

/** The result of user code that has thrown, or has broken a rule of determinism. */
export class UserCodeFailure {
  readonly #error: unknown
  /** The first call to a nondeterministic API, even if the code caught its error. */
  readonly violation: Nondeterminism | undefined

  constructor(error: unknown, violation: Nondeterminism | undefined) {
    this.#error = error
    this.violation = violation
  }

  /** Unlike `instanceof`, this test does not run the traps of a proxy that user code has returned. */
  static is(result: unknown): result is UserCodeFailure {
    return typeof result === "object" && result !== null && #error in result
  }

  /** The value that the code threw. If it threw nothing, its violation. */
  get error(): unknown {
    return this.#error
  }
}

/**
 * Calls code that constructs an actor whose fields do not become replicated state, or not on every replica. The code
 * is not guarded, even inside a command, and its spans are suppressed. Rethrows its error.
 */
export function runConstructor<Result>(type: string, construct: () => Result, values?: ValueClasses): Result {
  const site = {
    kind: "constructor",
    isDeterministic: false,
    type,
    key: undefined,
    member: undefined,
    values,
  } as const
  const result = runUserCode(site, () =>
    determinismGuard.suspended(() => determinismGuard.silently(construct)),
  )
  if (UserCodeFailure.is(result)) throw result.error
  return result
}

/** Returns a new instance of the class, through {@link runConstructor}. */
export function constructActor(definition: {
  readonly type: string
  readonly actorClass: new () => object
  readonly values?: ValueClasses
}): object {
  return runConstructor(definition.type, () => new definition.actorClass(), definition.values)
}

/** Whether reading the value may run user code, through a getter or a proxy. */
export function mayRunCode(value: unknown): boolean {
  return typeof value === "object" ? value !== null : typeof value === "function"
}

/** The site of the method that an executor is calling. One instance serves all calls. */
export class UnguardedMethodSite implements UserCodeSite {
  readonly isDeterministic = false
  kind: UserCodeKind = "command"
  type = ""
  key = ""
  member = ""
  values: ValueClasses | undefined = undefined

  of(
    type: string,
    member: { readonly kind: UserCodeKind; readonly name: string; readonly form: ValueForm },
    key: string,
    message: object | undefined,
  ): this {
    this.kind = kindOfCall(member, message)
    this.type = type
    this.key = key
    this.member = member.name
    this.values = member.form.values
    return this
  }
}

/** Returns the kind of code that a method is for a call. A call with a message runs it as a handler. */
export function kindOfCall(
  { kind }: { readonly kind: UserCodeKind },
  message: object | undefined,
): UserCodeKind {
  return message === undefined ? kind : "handler"
}

/**
 * Names the user code that is on the stack, whichever copy of the framework has called it. After an `await`, or in
 * a callback, that is the code which began the work, even if its call has ended.
 */
export function runningUserCode(): UserCode | undefined {
  const { site } = shared
  return site === undefined ? currentScope()?.code : nameOf(site)
}

function rulesOfSite(): SiteRules | undefined {
  return shared.site?.rules
}

function describeUnknown(): string {
  return `a ${shared.site?.kind}`
}

/** The state that all copies of the framework share. Other versions read it too, so fields may only be added. */
interface SharedState {
  site: UserCodeSite | undefined
  readonly progress: Int32Array
  /** For the inspector, which can reach only globals. */
  readonly running: typeof runningUserCode
}

const SHARED = Symbol.for("lockstep/user-code")
const shared: SharedState = Reflect.get(globalThis, SHARED) ?? {
  site: undefined,
  progress: new Int32Array(new SharedArrayBuffer(4)),
  running: runningUserCode,
}
Object.defineProperty(globalThis, SHARED, { value: shared, configurable: true })
sharedTables.runningValues = () => shared.site?.values

/** Element 0 counts the entries into user code, and wraps around. Another thread may read it. */
export const userCodeProgress: Int32Array = shared.progress
