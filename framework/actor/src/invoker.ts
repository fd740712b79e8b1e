import {
  type ByteWriter,
  decodeOutcomes,
  isException,
  isSuccessOutcomeAtOffset,
  Unsupported,
  writeRefusedOutcome,
  readerOf,
  isStackOverflow,
  copyState,
  undoingReasonOf,
  type ValueForm,
} from "@lockstep/core"
import type { CallerIdentityMode } from "./access.ts"
import type { ActorPages } from "./actor-pages.ts"
import { undoneDetailOf } from "./kept-state.ts"
import { readArguments, needsContextArgument } from "./argument-bytes.ts"
import type { ActorKeyAndArguments } from "./call.ts"
import { CommandContext, commandIdentityOf, type CommandPosition } from "./context.ts"
import { NO_ACTIONS } from "./action-context.ts"
import { type Ambient, determinismGuard, guardedPromises } from "./guard.ts"
import { argumentsOf } from "./idempotency.ts"
import { outlet } from "./logger.ts"
import { type Membrane, VIEW_ABORTED } from "./membrane.ts"
import { type Action, isResultRead } from "./messaging.ts"
import {
  RESULT_BYTES_MAX,
  writeOutcomeForReturnValue,
  writeOutcomeForError,
  writeResultTooLargeRefusal,
} from "./outcome.ts"
import { ignoreRejection, isThenable } from "./promise.ts"
import { callMethod } from "./rehydrate.ts"
import type { ResidentActor } from "./resident-actor.ts"
import { actorFromFields } from "./row.ts"
import { type Admission, type CalledMethod } from "./admission.ts"
import {
  kindOfCall,
  runUserCode,
  UserCodeFailure,
  type UserCodeKind,
  type UserCodeSite,
  mayRunCode,
} from "./user-code.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

/** An error other than ActorError that an actor threw, most likely a bug. Reported in the operator's log. */
export interface UncaughtError {
  readonly target: string
  readonly seq: number
  readonly error: unknown
}

/** Calls methods under the determinism guard, and writes their outcomes. */
export class ActorMethodInvoker {
  /** The actions of the last run. */
  actions: ReadonlyArray<Action> = NO_ACTIONS
  /**
   * Whether the last run must be undone whatever `onError` says: it has ended in an `undoingError`, has left a
   * promise behind, or has overflowed the stack, whose changes differ between replicas.
   */
  mustUndo = false
  /** The pages for the tables of the actor whose call is running, and of its copies. */
  pages: ActorPages | undefined = undefined
  /** Calls the running method. On a view, it also unwraps the result, because originals are much faster to encode. */
  #callMethod = callMethod
  readonly #admission: Admission
  protected readonly context: CommandContext
  readonly #site: MethodSite
  readonly #outer: ActorMethodInvoker | undefined
  #inner: ActorMethodInvoker | undefined
  #uncaught: Array<UncaughtError> = []

  constructor(admission: Admission, callers: CallerIdentityMode | undefined, outer?: ActorMethodInvoker) {
    this.#admission = admission
    this.#outer = outer
    this.context = new CommandContext(callers)
    this.#site = new MethodSite(this.context)
  }

  /** The invoker of the calls that this one's methods make in a transaction. Their caller is an actor. */
  get inner(): ActorMethodInvoker {
    return (this.#inner ??= new ActorMethodInvoker(this.#admission, undefined, this))
  }

  /** Call this after a failed transaction, because a stack overflow may have left an inner invoker halfway. */
  discardInner(): void {
    this.#inner = undefined
  }

  /** Runs the method with validated arguments. */
  run(
    writer: ByteWriter,
    method: CalledMethod,
    resident: ResidentActor,
    args: Array<unknown>,
    position: CommandPosition,
  ): void {
    const start = writer.length
    const { created } = guardedPromises
    this.mustUndo = false
    this.#call(writer, method, resident, args, position)
    // Late code would change the actor at another point on each replica, and any promise can swallow a refusal.
    if (guardedPromises.created > created && method.definition.refusesPromises && !this.mustUndo)
      return this.#refusePromise(writer, start, method)
    const size = writer.length - start
    if (size <= RESULT_BYTES_MAX) return
    writer.truncate(start)
    writeResultTooLargeRefusal(writer, size)
  }

  #refusePromise(writer: ByteWriter, start: number, { member }: CalledMethod): void {
    this.mustUndo = true
    writer.truncate(start)
    const detail = `${member.name} created a promise, but a ${member.kind} is synchronous: remove \`async\`, \`await\` and \`.then\` from it, its callbacks and its helpers`
    writeRefusedOutcome(writer, "AsyncCommand", detail)
  }

  /** Like {@link run}, for an instance of `membrane`. Returns false if a view may be the cause of the outcome. */
  runOnView(
    membrane: Membrane,
    ...[writer, method, resident, args, position]: Parameters<ActorMethodInvoker["run"]>
  ): boolean {
    const start = writer.length
    this.#callMethod = (member, actor, passed) => membrane.unwrap(callMethod(member, actor, passed))
    try {
      this.run(writer, method, resident, args, position)
    } finally {
      this.#callMethod = callMethod
    }
    if (isSuccessOutcomeAtOffset(writer, start)) return true
    const [outcome] = decodeOutcomes(writer.view().subarray(start), 1)
    return outcome?._tag === "Threw" && !isException(outcome)
  }

  /** Runs a call again, with new arguments, because a run may change or keep them. */
  runAgain(
    writer: ByteWriter,
    method: CalledMethod,
    resident: ResidentActor,
    command: ActorKeyAndArguments,
    position: CommandPosition,
  ): void {
    const sent = readArguments(method.member, readerOf(command))
    if (typeof sent === "string") return writeRefusedOutcome(writer, "InvalidArgument", sent)
    const args = argumentsOf(sent)
    const refusal = this.#admission.validate(method, args, position)
    if (refusal !== undefined) return writeRefusedOutcome(writer, refusal.reason, refusal.detail)
    this.run(writer, method, resident, args, position)
  }

  /** Like {@link runAgain}, but reports no spans, log lines or errors. */
  rerun(...call: Parameters<ActorMethodInvoker["runAgain"]>): void {
    const reported = this.#uncaught.length
    determinismGuard.silently(() => this.runAgain(...call))
    this.#uncaught.length = reported
  }

  /** Writes the outcome of a constructor or a method that has failed. */
  writeFailure(
    writer: ByteWriter,
    method: CalledMethod,
    key: string,
    position: CommandPosition,
    { error, violation }: UserCodeFailure,
  ): void {
    // Only some replicas may have reached the violation before their stack was full.
    if (violation === undefined || isStackOverflow(error))
      return this.#writeError(writer, method, key, position, error)
    writeRefusedOutcome(writer, "Nondeterminism", violation.message)
    this.#reportError(method, key, position, violation)
  }

  #writeError(
    writer: ByteWriter,
    method: CalledMethod,
    key: string,
    position: CommandPosition,
    error: unknown,
  ): void {
    const refused = undoingReasonOf(error)
    this.mustUndo = refused !== undefined || isStackOverflow(error)
    if (refused !== undefined)
      return writeRefusedOutcome(writer, "StateUnsupported", undoneDetailOf({ message: refused }))
    const site = this.errorSiteOf(method, key, position)
    const thrown = this.mustUndo ? new RangeError() : error
    const kind = runUserCode(site, () => writeOutcomeForError(writer, thrown, method.member.form))
    if (kind === "uncaught") this.#reportError(method, key, position, error)
    else if (UserCodeFailure.is(kind) && isStackOverflow(kind.error))
      this.#writeError(writer, method, key, position, kind.error)
  }

  /** Getters and proxies in an error are user code too. The error may be a constructor's, which has no context. */
  protected errorSiteOf(
    { definition, member }: CalledMethod,
    key: string,
    position: CommandPosition,
  ): UserCodeSite {
    const [kind, { type, siteRules: rules }] = [kindOfCall(member, position.message), definition]
    return { kind, isDeterministic: true, rules, type, key, member: member.name }
  }

  #reportError(method: CalledMethod, key: string, position: CommandPosition, error: unknown): void {
    if (position.transaction?.totals.hasFailed === true) return // the first failure has been reported
    if (error === VIEW_ABORTED) return
    this.report({ target: method.member.target, seq: position.seq, error })
    outlet.report(() => position.observer?.threw?.(commandIdentityOf(method, key, position), error))
  }

  report(uncaught: UncaughtError): void {
    if (this.#outer !== undefined) this.#outer.report(uncaught)
    else if (this.#uncaught.length < 100) this.#uncaught.push(uncaught)
  }

  takeUncaught(): ReadonlyArray<UncaughtError> {
    if (this.#uncaught.length === 0) return NONE
    const uncaught = this.#uncaught
    this.#uncaught = []
    return uncaught
  }

  #call(
    writer: ByteWriter,
    method: CalledMethod,
    resident: ResidentActor,
    args: Array<unknown>,
    position: CommandPosition,
  ): void {
    const { member } = method
    this.pages?.bind(resident.actor)
    this.context.begin(position, resident, method)
    this.passContext(method, args)
    const ambient = this.ambientOf(method)
    if (this.#site.ambient !== ambient) this.#site.ambient = ambient
    const value = runUserCode(this.#site, this.#callMethod, member, resident.actor, args)
    if (mayRunCode(value)) return this.#writeObject(writer, method, resident, position, value)
    this.context.end()
    this.actions = this.context.takeActions()
    writeOutcomeForReturnValue(writer, isResultRead(position.message) ? value : undefined)
  }

  protected passContext({ member }: CalledMethod, args: Array<unknown>): void {
    if (needsContextArgument(member, args)) args.push(CommandContext.argumentOf(this.context))
  }

  /** Returns the sources of `Date` and `Math.random` for a method. */
  protected ambientOf(_method: CalledMethod): Ambient | undefined {
    return CommandContext.ambientOf(this.context)
  }

  /** Getters and proxies in a result are user code too. */
  protected writeResult(
    writer: ByteWriter,
    _method: CalledMethod,
    value: unknown,
    form: ValueForm | undefined,
  ): ReturnType<typeof writeResult> | UserCodeFailure {
    return runUserCode(this.#site, writeResult, writer, value, form)
  }

  /** Ends a call that has failed or returned an object. */
  #writeObject(
    writer: ByteWriter,
    method: CalledMethod,
    resident: ResidentActor,
    position: CommandPosition,
    value: unknown,
  ): void {
    const { member } = method
    const start = writer.length
    const form = isResultRead(position.message) ? member.form : undefined
    const outcome = UserCodeFailure.is(value) ? value : this.writeResult(writer, method, value, form)
    this.context.end()
    this.actions = this.context.takeActions()
    if (outcome === "written") return
    writer.truncate(start)
    if (UserCodeFailure.is(outcome)) return this.writeFailure(writer, method, resident.key, position, outcome)
    try {
      detach(method, resident)
      writeRefusedOutcome(
        writer,
        "AsyncCommand",
        `${member.name} returned a promise: a ${member.kind} is synchronous`,
      )
    } catch (cause) {
      this.#writeError(writer, method, resident.key, position, cause)
    }
  }
}

/** `form` is undefined if nobody reads the result. */
export function writeResult(
  writer: ByteWriter,
  value: unknown,
  form: ValueForm | undefined,
): "written" | "promise" {
  if (isThenable(value)) {
    ignoreRejection(value)
    return "promise"
  }
  writeOutcomeForReturnValue(writer, form && value, form)
  return "written"
}

/** The site of the method whose context is live. One instance serves all calls. */
class MethodSite implements UserCodeSite {
  readonly isDeterministic = true
  ambient: Ambient | undefined
  readonly #context: CommandContext

  constructor(context: CommandContext) {
    this.#context = context
  }

  get rules(): UserCodeSite["rules"] {
    return CommandContext.scopeOf(this.#context).definition.siteRules
  }

  get values(): UserCodeSite["values"] {
    return CommandContext.scopeOf(this.#context).definition.values
  }

  get kind(): UserCodeKind {
    const { member, message } = CommandContext.scopeOf(this.#context)
    return kindOfCall(member, message)
  }

  get type(): string {
    return CommandContext.scopeOf(this.#context).definition.type
  }

  get key(): string {
    return this.#context.key
  }

  get member(): string {
    return CommandContext.scopeOf(this.#context).member.name
  }

  readonly describe = (): string =>
    `${this.type}(${JSON.stringify(this.key)}).${this.member} at ${this.#context.seq}`
}

const NONE: ReadonlyArray<never> = []

/**
 * Replaces the actor's instance with a copy. Used after a command that must be synchronous has returned a
 * promise. The command's pending asynchronous code refers only to the old instance, and therefore cannot
 * change the actor's state later.
 */
function detach({ definition }: CalledMethod, resident: ResidentActor): void {
  const copy = copyState(resident.actor, definition.form)
  if (!(copy instanceof Unsupported)) resident.actor = actorFromFields(definition, copy.fields)
}
