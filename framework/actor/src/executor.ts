import {
  backloggedRefusalFor,
  ByteReader,
  encodeState,
  shouldCacheOutcomeForIdempotency,
  invariant,
  isSuccessOutcome,
  ApproximateLruCache,
  type RefusalReason,
  throttledRefusalFor,
  Unsupported,
  stuckRefusalFor,
  withoutErrorMark,
} from "@lockstep/core"
import { decodeActorAddingMissingFields } from "./added-fields.ts"
import { needsContextArgument, readArguments } from "./argument-bytes.ts"
import type {
  ExecutionResult,
  ActorToExecute,
  CommandToExecute,
  ExecutionRequest,
  ExecutorOptions,
} from "./execution.ts"
import type { CrdtAdapter } from "./crdt-adapter.ts"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import { answersInTombstone, isDeletedRow, isTombstone, rowOfDeletedActor } from "./deletion.ts"
import { isDeleting, NO_ACTIONS } from "./action-context.ts"
import { IdempotencyCache, argumentsOf, type IdempotentCall } from "./idempotency.ts"
import { answerKeysCall, KEYS_METHOD } from "./key-listing.ts"
import { outlet } from "./logger.ts"
import { type Action, isResultRead } from "./messaging.ts"
import { findMethod } from "./method-lookup.ts"
import { WrongBuild } from "./migration.ts"
import { type CommandTraceHandle, isObserved } from "./observer.ts"
import { handlerTraceOf } from "./trace-context.ts"
import { executedCommandOf, SingleReplicaActorContext } from "./executor-context.ts"
import { answerOperatorCall, STATE_METHOD } from "./operator-call.ts"
import { OutcomeBuffer } from "./outcome-buffer.ts"
import { isThenable } from "./promise.ts"
import { tryReadOnly } from "./read-only-view.ts"
import { callMethod } from "./rehydrate.ts"
import {
  copyOfFields,
  currentFieldsOf,
  EncodedActor,
  type ActorDecodedFromRow,
  FrozenActor,
  encodeActorRow,
  encodedStateOf,
} from "./row.ts"
import { type RestoreActor, Savepoints } from "./savepoints.ts"
import type { FinishTiming } from "./stopwatch.ts"
import { Admission, Refusal, isKeptOverBacklog } from "./admission.ts"
import { CURRENT_RULES } from "./execution-rules.ts"
import {
  constructActor,
  kindOfCall,
  runConstructor,
  runUserCode,
  UserCodeFailure,
  type UserCodeKind,
  type UserCodeSite,
  type UserCode,
  mayRunCode,
} from "./user-code.ts"
import {
  nameOf,
  reportingScopeOf,
  runInScope,
  supervise,
  type AsyncScope,
  type StrayErrorListener,
} from "./async-scope.ts"
import { isStackOverflow } from "./stack-overflow.ts"
import { CALLS_PER_HEAP_CHECK } from "./working-set.ts"

/** An outcome buffer that grew beyond this size is not reused. */
const SPARE_BYTES_MAX = 1024 * 1024

/**
 * A batch's remaining commands are postponed once it has produced this many bytes of rows. The rows travel as one
 * record, which must fit into the peers' memory, and reach them before any timeout.
 */
const BATCH_ROW_BYTES_MAX = 4 * 1024 * 1024

/**
 * Approximate size limit of the cache of decoded actors, which saves the next execution from decoding their
 * rows.
 */
const CACHE_BYTES_MAX = 64 * 1024 * 1024
/**
 * Estimated memory per cached actor beyond its row: the object, the map entry, and the pooled buffer that the
 * row retains.
 */
const CACHE_OVERHEAD_BYTES = 4096

/** A query runs on a read-only view if its actor's row has at least this size. A smaller actor is encoded as fast. */
const VIEWED_ROW_BYTES_MIN = 4096
/** A query leaves its view after one read for this many bytes of the row. Encoding is cheaper than viewing a scan. */
const ROW_BYTES_PER_READ = 64

/**
 * Runs commands in replication modes where only one replica executes each command, such as primary-backup.
 * Commands may be asynchronous and do I/O. The executor does not own actor state: each request supplies it,
 * and the executor only caches decoded actors. An error in a command becomes that command's outcome and is
 * never thrown.
 */
export class Executor {
  readonly #options: ExecutorOptions
  readonly #admission: Admission
  readonly #site = new UnguardedMethodSite()
  /** The methods that have returned a promise, whether or not they are declared `async`. */
  readonly #returningPromises = new Set<ActorMethod>()
  /** The methods that have overflowed the stack. Each of their calls gets a savepoint. */
  readonly #overflowing = new Set<ActorMethod>()
  /** Decoded actors as their last execution left them, by actor id. */
  readonly #cache: ApproximateLruCache<string, CachedActor>
  /**
   * An outcome buffer left over from a finished execution. The next execution reuses the buffer instead of
   * allocating a new one.
   */
  #spare: OutcomeBuffer | undefined

  constructor(options: ExecutorOptions) {
    const { callers, state } = options
    this.#options = options
    this.#cache = new ApproximateLruCache<string, CachedActor>(
      Math.min(CACHE_BYTES_MAX, options.cacheBytesMax ?? Infinity),
      ({ row, fields }) => CACHE_OVERHEAD_BYTES + (row?.length ?? 0) * (fields === undefined ? 1 : 2),
    )
    this.#admission = new Admission({ callers, guardsSchemas: false, supportsKeys: state === undefined })
  }

  /**
   * Runs the commands and calls `done` once, synchronously unless a command or `pause` returns a promise. Executions on the
   * same actor must not overlap. If `isWanted` returns false after a wait, the remaining commands are postponed.
   */
  run(
    execution: ExecutionRequest,
    done: (executed: ExecutionResult) => void,
    isWanted?: () => boolean,
  ): void {
    this.#proceed(() => this.#begin(execution), done, isWanted)
  }

  /** Runs a job until it ends or waits. `done` and the continuation are outside the scopes of user code. */
  #proceed(
    jobOf: () => Job,
    done: (executed: ExecutionResult) => void,
    isWanted: (() => boolean) | undefined,
  ): void {
    const { onStray } = this.#options
    const work = (): ExecutionResult | Promise<Job> => this.#runRemaining(jobOf())
    const next = onStray === undefined ? work() : supervise(onStray, work)
    if (!(next instanceof Promise)) return done(next)
    void next.then((job) => {
      if (isWanted?.() === false) job.end = job.next
      return this.#proceed(() => job, done, isWanted)
    })
  }

  #begin(execution: ExecutionRequest): Job {
    const { loadedActors, end } = this.#loadAll(execution)
    const outcomes = this.#spare ?? new OutcomeBuffer()
    this.#spare = undefined
    outcomes.client = execution.client
    const savepoints = new Savepoints(this.#options.state, execution.writer)
    const actions = execution.routes && []
    return {
      execution,
      loadedActors,
      outcomes,
      savepoints,
      actions,
      next: 0,
      end,
      repeats: undefined,
      rowBytes: 0,
      isInterrupted: false,
    }
  }

  #runRemaining(job: Job): ExecutionResult | Promise<Job> {
    for (;;) {
      const pause = job.next < job.end && !job.isInterrupted ? this.#options.pause?.() : undefined
      if (pause !== undefined) return pause.then(() => job)
      const repeated = job.isInterrupted ? undefined : job.repeats?.shift()
      if (repeated === undefined && !this.#mayContinue(job)) return this.#finish(job)
      const waiting = repeated === undefined ? this.#runCommand(job, job.next++) : this.#repeat(job, repeated)
      if (waiting !== undefined) return waiting.then(() => job)
    }
  }

  /** Runs a command again that another's overflow has undone. Its new outcome takes the place of the old one. */
  #repeat(job: Job, index: number): Promise<void> | undefined {
    const waiting = this.#runCommand(job, index)
    if (waiting !== undefined) return waiting.then(() => job.outcomes.moveLastTo(index))
    job.outcomes.moveLastTo(index)
    return undefined
  }

  /** Whether the next command may run. Encodes the previous command's actor if the batch has no further use for it. */
  #mayContinue(job: Job): boolean {
    const { execution, next } = job
    if (
      next >= job.end ||
      job.outcomes.length >= execution.room ||
      job.savepoints.isFull ||
      job.isInterrupted
    )
      return false
    const actor = next === 0 ? undefined : execution.commands[next - 1]?.actor
    if (actor !== undefined && job.loadedActors[actor]?.end === next)
      job.rowBytes += this.#rowOf(job, actor)?.length ?? 0
    return job.rowBytes < BATCH_ROW_BYTES_MAX && !this.#isCrowdedAt(next)
  }

  /** Whether the batch must end before this command, because its actors would fill the heap. */
  #isCrowdedAt(index: number): boolean {
    return index > 0 && index % CALLS_PER_HEAP_CHECK === 0 && this.#options.isHeapCrowded?.() === true
  }

  /**
   * Loads the actors of the commands before `end`. Leaves out an actor whose calls are all in quarantine, because its
   * constructor or migration may be the cause.
   */
  #loadAll({ actors, commands, writer }: ExecutionRequest): Pick<Job, "loadedActors" | "end"> {
    const loaded: Array<LoadedActor | undefined> = actors.map(() => undefined)
    let end = 0
    for (const { actor: index, member } of commands) {
      if (this.#isCrowdedAt(end)) break
      end++
      const actor = actors[index]
      if (actor === undefined) continue
      let one = loaded[index]
      if (one === undefined || one.stuck !== undefined) {
        const stuck = this.#options.gate?.admit(actor.type, actor.key, member)
        loaded[index] = one = stuck === undefined ? this.#load(actor, writer) : { ...NOT_LOADED, stuck }
      }
      one.end = end
    }
    return { loadedActors: Array.from(loaded, (one) => one ?? { ...NOT_LOADED }), end }
  }

  /**
   * Returns an actor instance for `target`. Reuses the cached instance if its state equals the state in the
   * request. If the actor cannot be loaded, returns a `FrozenActor`, which refuses every call.
   */
  #load(target: ActorToExecute, writer: string | undefined): LoadedActor {
    const { definitions, state } = this.#options
    const definition = definitions.get(target.type)
    if (definition === undefined || state !== undefined) {
      const actor =
        definition && state && activateCrdtActor(state, definition, target.decoded ?? target.row, writer)
      return { definition, actor, answers: undefined, row: undefined, cached: undefined }
    }
    const { id, row } = target
    const cached = this.#cache.get(id)
    const left = cached?.row
    // Invalidate the cache entry until this execution ends.
    if (cached !== undefined) cached.row = undefined
    if (cached !== undefined && row !== undefined && left !== undefined && isSame(left, row))
      return {
        definition,
        actor: cached.instance,
        answers: cached.answers,
        row,
        cached,
        fields: cached.fields,
      }
    if (row === undefined)
      return { definition, actor: construct(definition), answers: undefined, row, cached }
    if (isTombstone(row)) {
      const answers = answersInTombstone(row)
      return { definition, actor: construct(definition), answers, row: undefined, cached, isDeleted: true }
    }
    try {
      return { definition, ...decodeActorAddingMissingFields(definition, row), cached }
    } catch (error) {
      return { definition, actor: frozenBy(error), answers: undefined, row, cached }
    }
  }

  /**
   * Checks whether a command may run, and prepares the command's arguments. If the command is refused, or
   * repeats an earlier call with the same idempotency key, writes the refusal or the cached outcome and
   * returns undefined.
   */
  #admit(job: Job, index: number, loaded: LoadedActor): AdmittedCommand | undefined {
    const { execution, outcomes } = job
    const { definition, actor } = loaded
    const { callers, clock } = this.#options
    const command = execution.commands[index] as CommandToExecute // the caller checked the index
    const refuse = (reason: RefusalReason, detail: string): undefined => {
      outcomes.refused(reason, detail)
    }
    const { message } = command
    const isRepeated = index < job.next - 1
    const exceeded =
      message === undefined && !isRepeated ? this.#options.throttle?.(execution.client) : undefined
    if (exceeded !== undefined) return refuse(...throttledRefusalFor(execution.client, exceeded))
    const { type, key } = execution.actors[command.actor] as ActorToExecute // the caller checked the index
    const { ownership } = execution
    const mayBeForeign =
      ownership !== undefined &&
      message === undefined &&
      (loaded.row === undefined || ownership.storesForeignActors)
    if (mayBeForeign && command.member !== KEYS_METHOD.name && ownership.isForeign({ type, key }))
      return refuse(...ownership.refusalFor(execution.client))
    const stuck = this.#options.gate?.admit(type, key, command.member) ?? loaded.stuck
    if (stuck !== undefined)
      return message === undefined
        ? refuse(...stuckRefusalFor(execution.client, stuck))
        : refuse("Stuck", stuck)
    if (command.member === KEYS_METHOD.name && message === undefined && definition && execution.keysOf) {
      const call = { args: new ByteReader(command.args), client: execution.client, callers, ownership }
      const page = answerKeysCall(definition, call, execution.keysOf(definition.type))
      if ("reason" in page) return refuse(page.reason, page.detail)
      outcomes.returned(page)
      return undefined
    }
    if (command.member === STATE_METHOD.name && message === undefined && definition !== undefined) {
      this.#answerOperator({ job, index, loaded }, definition, key)
      return undefined
    }
    const member = definition && findMethod(definition, command.member, message)
    if (definition === undefined || actor === undefined || member === undefined)
      return refuse(
        definition === undefined ? "UnknownActor" : "UnknownMethod",
        `this group hosts no ${type}/${command.member}`,
      )
    const method = { definition, member, rules: CURRENT_RULES }
    const backlog = execution.overloads?.get(definition.type)
    // Only the lookup of a key reads the time, and most actors have no keys.
    const nowMs = loaded.answers === undefined ? 0 : clock()
    const recurringTimers = backlog === undefined ? undefined : recurringTimersOf(execution, index)
    const origin = { caller: execution.client, message, nowMs, backlog, recurringTimers }
    const sent = this.#admission.read(method, new ByteReader(command.args), origin)
    if (sent instanceof Refusal) return refuse(sent.reason, sent.detail)
    const keyed = Array.isArray(sent) ? undefined : sent
    const answer = this.#admission.decide(method, sent, actor, loaded.answers, origin)
    if (answer instanceof Refusal) return refuse(answer.reason, answer.detail)
    if (answer !== undefined) {
      outcomes.repeated(answer)
      if (keyed && loaded.answered?.has(keyed.key) !== true) outcomes.keep(index) // executed in an earlier batch
      return undefined
    }
    const restore =
      ((definition.onError === "rollback" || backlog !== undefined) && member.kind === "command") ||
      (this.#overflowing.size > 0 && this.#overflowing.has(member))
        ? job.savepoints.take(definition, actor, loaded.hasRun === true ? undefined : loaded.row)
        : undefined
    if (restore instanceof Unsupported) return refuse("StateUnsupported", restore.message)
    // An overflow must not undo an asynchronous command, which is too likely to have done I/O for a repetition.
    const spare =
      restore === undefined && loaded.firstAsync !== undefined
        ? job.savepoints.takeIfCheap(definition, actor)
        : undefined
    return { definition, actor, member, args: argumentsOf(sent), keyed, restore: restore ?? spare }
  }

  #answerOperator(place: CommandPlace, definition: ActorDefinition, key: string): void {
    const {
      job: { execution, outcomes },
      index,
      loaded,
    } = place
    const { callers, state, observer } = this.#options
    const { args } = execution.commands[index] as CommandToExecute // the caller checked the index
    const exists = state !== undefined || loaded.row !== undefined || loaded.isWritten === true
    const call = { args: new ByteReader(args), client: execution.client, callers }
    const answer = answerOperatorCall(definition, call, () => (exists ? loaded.actor : undefined))
    if (answer instanceof Refusal) return outcomes.refused(answer.reason, answer.detail)
    const { result, write } = answer
    outcomes.returned(result)
    if (write === undefined) return
    Object.assign(loaded, { actor: write.actor, hasRun: true, lastMember: STATE_METHOD })
    this.#keep(place, NO_ACTIONS)
    outlet.report(() => observer?.written?.({ type: definition.type, key }, write))
  }

  /** Runs one command and writes its outcome. Returns a promise if the command is asynchronous. */
  #runCommand(job: Job, index: number): Promise<void> | undefined {
    const { execution, loadedActors, outcomes } = job
    const command = execution.commands[index]
    const loaded = command && loadedActors[command.actor]
    const target = command && execution.actors[command.actor]
    if (command === undefined || loaded === undefined || target === undefined) return undefined
    const admitted = this.#admit(job, index, loaded)
    if (admitted === undefined) {
      if (this.#options.observer?.isWatching === true)
        this.#observe(execution, index, undefined)?.end(outcomes.last)
      return undefined
    }
    const { definition, actor, member, args, keyed, restore } = admitted
    const { message } = command
    const observation = this.#observe(execution, index, keyed)
    const context = needsContextArgument(member, args)
      ? new SingleReplicaActorContext(
          this.#options,
          { execution, target, index, keyed, definition, member, message },
          observation,
        )
      : undefined
    if (context !== undefined) args.push(context)
    const lap = this.#options.stopwatch?.start()
    const { type } = target
    const running: RunningCommand = {
      type,
      member,
      loaded,
      keyed,
      restore,
      context,
      outcomes,
      observation,
      lap,
      job,
      index,
    }
    const fields = this.#fieldsToView(definition, running)
    const call =
      fields === undefined ? callMethod : () => this.#callOnView(fields, running, admitted, command)
    const run = (): Promise<void> | undefined => {
      const site = this.#site.of(type, member, target.key, message)
      const { onStray } = this.#options
      // A scope for each synchronous command would slow a batch down.
      const mayWait = index === 0 || member.isAsynchronous || this.#returningPromises.has(member)
      const scope = mayWait && onStray !== undefined ? new CommandScope(site, onStray) : undefined
      const value =
        scope === undefined
          ? runUserCode(site, call, member, actor, args)
          : runInScope(scope, () => runUserCode(site, call, member, actor, args))
      let isAsync: boolean
      try {
        if (UserCodeFailure.is(value)) throw value.error
        isAsync = isThenable(value)
      } catch (error) {
        this.#fail(running, error)
        return undefined
      }
      if (!isAsync) {
        this.#succeed(running, value)
        return undefined
      }
      loaded.firstAsync ??= index
      this.#returningPromises.add(member)
      return (scope?.follow(value, job) ?? Promise.resolve(value)).then(
        (later) => this.#succeed(running, later),
        (error: unknown) => this.#fail(running, error),
      )
    }
    if (observation !== undefined) return observation.run(run)
    const trace = command.trace && message ? handlerTraceOf(command.trace, message) : command.trace
    return this.#options.observer === undefined ? run() : this.#options.observer.runUntraced(run, trace)
  }

  /**
   * Returns the state for a read-only view, if a view would save encoding the actor, which otherwise shows that a query
   * has changed nothing. The instance cannot serve: a timer or a listener may have made a write that no backup has.
   */
  #fieldsToView(definition: ActorDefinition, { member, loaded }: RunningCommand): object | undefined {
    const { row, hasRun } = loaded
    if (member.kind !== "query" || row === undefined || row.length < VIEWED_ROW_BYTES_MIN) return undefined
    if (hasRun === true || member.isAsynchronous || this.#returningPromises.has(member)) return undefined
    return (loaded.fields ??= currentFieldsOf(definition, row))
  }

  /** Runs a query on a read-only view. If the view gives no result, the query starts again on the actor itself. */
  #callOnView(
    fields: object,
    running: RunningCommand,
    { definition, actor, args }: AdmittedCommand,
    command: CommandToExecute,
  ): unknown {
    const { member, loaded, context } = running
    const readsMax = (loaded.row?.length ?? 0) / ROW_BYTES_PER_READ
    running.isOnView = true
    const result = tryReadOnly(definition, fields, (view) => callMethod(member, view, args), readsMax)
    if (result !== undefined) return result.value
    running.isOnView = false
    // The first run may have changed its arguments.
    const sent = readArguments(member, new ByteReader(command.args))
    invariant(typeof sent !== "string", "the arguments of an admitted call must be readable")
    const fresh = argumentsOf(sent)
    this.#admission.validate({ definition, member, rules: CURRENT_RULES }, fresh) // fills in the defaults
    return callMethod(member, actor, context === undefined ? fresh : [...fresh, context])
  }

  #succeed(running: RunningCommand, value: unknown): void {
    running.context?.end()
    const result = isResultRead(running.job.execution.commands[running.index]?.message) ? value : undefined
    if (mayRunCode(result)) {
      const failure = runUserCode(this.#siteOf(running), writeReturned, running.outcomes, result)
      if (UserCodeFailure.is(failure)) return this.#fail(running, failure.error)
    } else running.outcomes.returned(result)
    this.#settle(running)
  }

  #fail(running: RunningCommand, error: unknown): void {
    const { context, outcomes, type, member, job, index, keyed, observation } = running
    context?.end()
    const hasOverflowed = isStackOverflow(error)
    const thrown = hasOverflowed ? new RangeError() : error
    if (runUserCode(this.#siteOf(running), writeThrown, outcomes, thrown) === "uncaught") {
      this.#options.onUncaught({ target: `${type}/${member.name}`, seq: 0, error })
      const command = executedCommandOf(job.execution, index, keyed)
      outlet.report(() => this.#options.observer?.threw?.(command, error, observation))
    }
    if (hasOverflowed) this.#overflowing.add(member)
    this.#settle(
      hasOverflowed
        ? { ...running, hasOverflowed, restore: running.restore ?? (() => this.#reload(running)) }
        : running,
    )
  }

  /** Getters and proxies in a command's result or error are its code too, so the watchdog must know their site. */
  #siteOf({ type, member, job: { execution }, index }: RunningCommand): UserCodeSite {
    const { actor, message } = execution.commands[index] as CommandToExecute // the command has run
    return this.#site.of(type, member, execution.actors[actor]?.key ?? "", message)
  }

  /**
   * Returns the actor as the request has supplied it, to undo a command that has no savepoint. That also undoes the
   * batch's earlier commands on the actor. They are repeated if all were synchronous, and refused otherwise.
   */
  #reload({ job, index, loaded }: RunningCommand): object {
    const { actors, commands, writer } = job.execution
    const { actor } = commands[index] as CommandToExecute // the command has run
    if (loaded.isWritten === true) {
      const executed = commands.flatMap((one, i) =>
        one.actor === actor && i < index && job.outcomes.hasRun(i) ? i : [],
      )
      for (const i of executed) undoCommand(job, i, "StateUnsupported", UNDONE_BY_OVERFLOW)
      if ((loaded.firstAsync ?? index) >= index) job.repeats = [...executed, ...(job.repeats ?? [])]
    }
    const unused = { hasRun: false, isWritten: false, isDeleted: false, answered: undefined }
    Object.assign(loaded, unused, this.#load(actors[actor] as ActorToExecute, writer)) // the command names it
    return loaded.actor as object // it has been loaded before
  }

  /**
   * Finishes a command after its outcome has been written. Restores the actor's earlier state if the command
   * failed and the class asks for rollback. Caches the outcome if the call has an idempotency key. Finally
   * ends the command's timing and tracing.
   */
  #settle(running: RunningCommand): void {
    const { type, member, loaded, keyed, restore, outcomes, observation, lap } = running
    const actions = running.context?.takeActions() ?? NO_ACTIONS
    const refusal = restore && member.kind === "command" ? backlogRefusalAfter(running, actions) : undefined
    const isUndone =
      restore !== undefined &&
      (refusal !== undefined ||
        running.hasOverflowed === true ||
        (loaded.definition?.onError === "rollback" &&
          member.kind === "command" &&
          !isSuccessOutcome(outcomes.last)))
    if (!isUndone) {
      if (loaded.actor !== undefined) this.#options.state?.endCall?.(loaded.actor, member.kind)
      if (running.isOnView !== true) loaded.hasRun = true
      if (member.kind === "command" || loaded.lastMember === undefined) loaded.lastMember = member
      if (member.kind === "command") this.#keep(running, actions)
    } else {
      loaded.actor = restore()
      if (refusal === undefined) outcomes.markUndone()
      else outcomes.refuseLast(...refusal)
    }
    if (keyed !== undefined && refusal === undefined && shouldCacheOutcomeForIdempotency(outcomes.last)) {
      loaded.isWritten = true
      const stored =
        running.job.execution.storesUnmarkedErrors === true ? withoutErrorMark(outcomes.last) : outcomes.last
      ;(loaded.answers ??= new IdempotencyCache()).add(keyed, stored, this.#options.clock())
      ;(loaded.answered ??= new Set()).add(keyed.key)
    }
    lap?.(type, member, outcomes.last)
    observation?.end(outcomes.last)
    if (running.job.execution.commands[running.index]?.message === undefined) outcomes.downgradeLast()
  }

  /** Records that a command's changes are kept. If it has deleted its actor, a new instance takes the place. */
  #keep({ loaded, job, index }: CommandPlace, actions: ReadonlyArray<Action>): void {
    loaded.isWritten = true
    if (job.actions !== undefined) job.actions[index] = actions
    const { definition, actor } = loaded
    const { state } = this.#options
    if (loaded.isDeleted === true) loaded.isDeleted = false
    if (!isDeleting(actions) || definition === undefined || actor === undefined) return
    if (state === undefined) {
      loaded.actor = construct(definition)
      loaded.isDeleted = true
      return
    }
    const { outdated = [], writer } = job.execution
    const remains = state.delete?.(actor, outdated)
    if (remains !== undefined) loaded.actor = activateCrdtActor(state, definition, remains, writer)
  }

  #observe(
    execution: ExecutionRequest,
    index: number,
    keyed: IdempotentCall | undefined,
  ): CommandTraceHandle | undefined {
    const { observer } = this.#options
    const { actor, trace, member } = execution.commands[index] as CommandToExecute // the caller checked the index
    const { type, key } = execution.actors[actor] as ActorToExecute // the caller checked the index
    if (observer === undefined || !isObserved(observer, type, key, member, trace, undefined)) return undefined
    const command = executedCommandOf(execution, index, keyed)
    return observer.begin({ ...command, trace: trace ?? "", orderedMs: undefined, kind: execution.kind })
  }

  #finish(job: Job): ExecutionResult {
    const { execution, loadedActors, outcomes, actions, next } = job
    const rows = loadedActors.map((_, index) => this.#rowOf(job, index))
    if (this.#options.isHeapCrowded?.() === true) this.#cache.shrink()
    for (let left = execution.commands.length - next; left > 0; left--) outcomes.refused("Postponed", "")
    const bytes = outcomes.take()
    if (bytes.length <= SPARE_BYTES_MAX) this.#spare = outcomes
    return { token: execution.token, outcomes: bytes, rows, ...(actions && { actions }) }
  }

  /** Finishes an actor, once. Returns its row, or undefined if there is nothing to store. */
  #rowOf(job: Job, index: number): Uint8Array | undefined {
    const loaded = job.loadedActors[index] as LoadedActor // the caller checked the index
    if (loaded.isFinished === true) return loaded.nextRow
    loaded.isFinished = true
    return (loaded.nextRow =
      loaded.isDeleted === true
        ? this.#finishDeleted(job, loaded, index)
        : this.#finishActor(job, loaded, index))
  }

  /** Returns the row of an actor that a batch leaves deleted, or undefined if there is nothing to store. */
  #finishDeleted(job: Job, { answers, isWritten }: LoadedActor, index: number): Uint8Array | undefined {
    const { execution } = job
    if (execution.kind !== "command" || isWritten !== true) return undefined
    const next = rowOfDeletedActor(answers, this.#options.clock())
    if (isDeletedRow(next) && execution.actors[index]?.row === undefined) return undefined
    const { client, outdated = [] } = execution
    if (outdated.length === 0) return next
    const detail = `an actor can be deleted only once every replica runs a version of Lockstep that supports deletion, so the changes to this actor were rolled back. Upgrade ${outdated.join(", ")}`
    return undoCommandsOf(job, index, ...backloggedRefusalFor(client, detail))
  }

  /**
   * Returns the actor's new encoded state after a batch, or undefined if there is nothing to store.
   *
   * The batch's changes to the actor are discarded in two cases: a query changed the actor, or the new state
   * cannot be encoded. In both cases, the batch's calls to this actor get a refusal in place of their
   * results.
   */
  #finishActor(job: Job, loaded: LoadedActor, index: number): Uint8Array | undefined {
    const { definition, actor, answers, row, cached, firstAsync, hasRun, isWritten, lastMember } = loaded
    const { execution } = job
    const target = execution.actors[index]
    if (
      definition === undefined ||
      actor === undefined ||
      actor instanceof FrozenActor ||
      target === undefined
    )
      return undefined
    const { state } = this.#options
    const encode = (): Uint8Array | Unsupported | undefined =>
      state === undefined ? encodeActorRow(definition.version, { actor, answers }) : state.changesOf(actor)
    const isUntouched = row !== undefined && hasRun !== true && isWritten !== true
    // A call can leave a value whose encoding never ends, so the watchdog holds it responsible.
    const next = isUntouched
      ? row
      : lastMember
        ? runUserCode(this.#site.of(target.type, lastMember, target.key, undefined), encode)
        : encode()
    if (UserCodeFailure.is(next)) throw next.error
    const refuse = (reason: "StateUnsupported" | "QueryChangedState", detail: string): undefined =>
      undoCommandsOf(job, index, reason, detail)
    if (next instanceof Unsupported)
      return refuse(
        "StateUnsupported",
        `the actor's state cannot be stored, so all commands that this request batch ran on the actor were rolled back: ${next.message}`,
      )
    if (next === undefined) return undefined
    const isChanged = state !== undefined || row === undefined || !isSame(row, next)
    const existed = state !== undefined || (row !== undefined && isOfVersion(row, next))
    const isCommand = execution.kind === "command" && isWritten === true
    if (!isCommand && hasRun === true && isChanged && (existed || differsFromCopy(loaded)))
      return refuse(
        "QueryChangedState",
        "a query changed the actor's state, and the change was rolled back. Use @Command() for a method that changes state",
      )
    if (state === undefined && firstAsync === undefined) {
      const left = cached ?? { row: undefined, instance: actor, answers, fields: undefined }
      left.row = isChanged ? next : row
      left.instance = actor
      left.answers = answers
      left.fields = isChanged ? this.#renewedFields(target, loaded) : loaded.fields
      this.#cache.set(target.id, left)
    }
    return isChanged && isCommand ? next : undefined
  }

  /** Copies a changed actor that queries have viewed, so that the next query need not decode it. */
  #renewedFields(
    { type, key }: ActorToExecute,
    { actor, fields, lastMember }: LoadedActor,
  ): object | undefined {
    if (fields === undefined || actor === undefined || lastMember === undefined) return undefined
    const copy = runUserCode(this.#site.of(type, lastMember, key, undefined), copyOfFields, actor) // may meet a proxy
    return UserCodeFailure.is(copy) ? undefined : copy
  }
}

const writeReturned = (outcomes: OutcomeBuffer, value: unknown): void => outcomes.returned(value)
const writeThrown = (outcomes: OutcomeBuffer, error: unknown): "refusal" | "uncaught" => outcomes.threw(error)

/** The site of the method that an executor is calling. One instance serves all calls. */
class UnguardedMethodSite implements UserCodeSite {
  readonly isDeterministic = false
  kind: UserCodeKind = "command"
  type = ""
  key = ""
  member = ""

  of(type: string, member: ActorMethod, key: string, message: object | undefined): this {
    this.kind = kindOfCall(member, message)
    this.type = type
    this.key = key
    this.member = member.name
    return this
  }
}

/** The scope of one command. A stray error fails the command while its promise is pending. */
class CommandScope implements AsyncScope {
  readonly code: UserCode
  readonly #listener: StrayErrorListener
  #interrupt: ((error: unknown) => void) | undefined

  constructor(site: UserCode, listener: StrayErrorListener) {
    this.code = nameOf(site)
    this.#listener = listener
  }

  /** Returns the command's result. It does not wait after a stray error, which may have lost the wake-up. */
  follow(result: unknown, job: Job): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers()
    const ending = (end: (value: unknown) => void) => (value: unknown) => {
      this.#interrupt = undefined
      end(value)
    }
    this.#interrupt = (error) => {
      job.isInterrupted = true
      ending(reject)(error)
    }
    Promise.resolve(result).then(ending(resolve), ending(reject))
    return promise
  }

  onStray(error: unknown): void {
    if (this.#interrupt === undefined) reportingScopeOf(this.code, this.#listener).onStray(error)
    else this.#interrupt(error)
  }
}

/** A decoded actor, cached between executions. */
interface CachedActor {
  /**
   * The encoded state of `instance`. Undefined while commands are running on the actor. The field stays
   * undefined afterwards if the cached instance must not be reused, for example after an asynchronous
   * command.
   */
  row: Uint8Array | undefined
  instance: object
  /** A copy of the state in `row`, which user code reaches only through read-only views. */
  fields: object | undefined
  answers: IdempotencyCache | undefined
}

/** The progress of one `ExecutionRequest` while the executor runs its commands. */
interface Job {
  readonly execution: ExecutionRequest
  readonly loadedActors: ReadonlyArray<LoadedActor>
  readonly outcomes: OutcomeBuffer
  readonly savepoints: Savepoints
  readonly actions: Array<ReadonlyArray<Action> | undefined> | undefined
  next: number
  /** The commands from this index on are postponed, because their actors have not been loaded or nobody wants them. */
  end: number
  /** The commands that must run again before the next one, in order. */
  repeats: Array<number> | undefined
  /** The size of the rows of the actors that are finished. */
  rowBytes: number
  /** True once a command has failed while its code goes on. The remaining ones must not share its actor. */
  isInterrupted: boolean
}

/** A command that passed validation. */
interface AdmittedCommand extends Pick<RunningCommand, "member" | "keyed" | "restore"> {
  readonly definition: ActorDefinition
  readonly actor: object
  readonly args: Array<unknown>
}

/** A command in progress. */
interface RunningCommand {
  readonly type: string
  readonly member: ActorMethod
  readonly loaded: LoadedActor
  /** The call's idempotency key and related data. Undefined if the call has no idempotency key. */
  readonly keyed: IdempotentCall | undefined
  /** Restores the actor's state from before this command. Set only if the command may have to be undone. */
  readonly restore: RestoreActor | undefined
  readonly hasOverflowed?: boolean
  /** True if the call has run only on a read-only view of its actor. */
  isOnView?: boolean
  readonly context: SingleReplicaActorContext | undefined
  readonly outcomes: OutcomeBuffer
  readonly observation: CommandTraceHandle | undefined
  readonly lap: FinishTiming | undefined
  readonly job: Job
  readonly index: number
}

type CommandPlace = Pick<RunningCommand, "job" | "index" | "loaded">

const NOT_LOADED: LoadedActor = {
  definition: undefined,
  actor: undefined,
  answers: undefined,
  row: undefined,
  cached: undefined,
}

interface LoadedActor {
  /** The reason why the actor was not loaded. */
  readonly stuck?: string
  readonly definition: ActorDefinition | undefined
  actor: object | undefined
  /** The index after the actor's last command in the batch. */
  end?: number
  /** The last command that has run on the actor, or else the first query. */
  lastMember?: ActorMethod
  /** True once `nextRow` holds the batch's result. */
  isFinished?: boolean
  nextRow?: Uint8Array | undefined
  /** True if a command or query of this batch ran on the actor itself, and was not rolled back. */
  hasRun?: boolean
  /**
   * True if a command of this batch produced state that must be stored. Queries and refused calls do not set
   * this flag, so they never create an actor.
   */
  isWritten?: boolean
  /** True from a deletion until the next command whose changes are kept. `actor` is then a new instance. */
  isDeleted?: boolean
  answers: IdempotencyCache | undefined
  /** The idempotency keys whose outcomes were added to this actor's cache during the current batch. */
  answered?: Set<string>
  readonly row: Uint8Array | undefined
  /** See {@link CachedActor.fields}. */
  fields?: object | undefined
  /**
   * The index of the first asynchronous command that ran on the actor. Such a command may have started background work that
   * can still mutate the actor instance, so the executor does not cache the instance.
   */
  firstAsync?: number
  /** The actor's cache entry, if it had one. */
  readonly cached: CachedActor | undefined
}

const UNDONE_BY_OVERFLOW =
  "a later call in the same request batch overflowed the stack, so the batch's commands on this actor were rolled back. Call again"

/** Replaces the outcomes of one actor's calls with a refusal, and discards their actions. */
function undoCommandsOf(job: Job, actor: number, reason: RefusalReason, detail: string): undefined {
  for (const [i, command] of job.execution.commands.entries())
    if (command.actor === actor) undoCommand(job, i, reason, detail)
  return undefined
}

function undoCommand(job: Job, index: number, reason: RefusalReason, detail: string): void {
  job.outcomes.undo(index, reason, detail)
  if (job.actions !== undefined) job.actions[index] = undefined
}

/** Returns the refusal of a command that has run in spite of a full backlog, unless it may keep its changes. */
function backlogRefusalAfter(
  { job: { execution }, index, type }: RunningCommand,
  actions: ReadonlyArray<Action>,
): ReturnType<typeof backloggedRefusalFor> | undefined {
  const backlog = execution.overloads?.get(type)
  if (backlog === undefined || isKeptOverBacklog(actions, recurringTimersOf(execution, index)))
    return undefined
  return backloggedRefusalFor(execution.client, backlog)
}

function recurringTimersOf(execution: ExecutionRequest, index: number): ReadonlyArray<string> | undefined {
  const actor = execution.actors[execution.commands[index]?.actor ?? -1]
  return actor && execution.recurringTimersOf?.(actor)
}

/** Returns a new actor, or a `FrozenActor` if its constructor throws. */
function construct(definition: ActorDefinition): object {
  try {
    return constructActor(definition)
  } catch (error) {
    return frozenBy(error)
  }
}

function frozenBy(error: unknown): FrozenActor {
  const reason =
    error instanceof WrongBuild
      ? error.message
      : `the actor cannot be constructed or loaded: ${String(error)}`
  return new FrozenActor(reason, { error })
}

/** Activates an actor through the CRDT adapter. Returns a `FrozenActor` if that fails. */
function activateCrdtActor(
  state: CrdtAdapter,
  definition: ActorDefinition,
  row: Uint8Array | object | undefined,
  writer: string | undefined,
): object {
  try {
    return runConstructor(definition.type, () => state.activate(definition, row, writer))
  } catch (error) {
    return new FrozenActor(
      error instanceof WrongBuild ? error.message : `the actor cannot be loaded: ${String(error)}`,
      {
        error,
      },
    )
  }
}

/** Decodes a row into an actor, migrating it if necessary. Throws {@link WrongBuild}. */
export function decodeActorFromRow(definition: ActorDefinition, row: Uint8Array): ActorDecodedFromRow {
  return new EncodedActor(row).activate(definition, { runs: 1 })
}

/** Whether an instance differs from the copy that queries view. A row of an older version cannot show that. */
function differsFromCopy({ actor, fields }: LoadedActor): boolean {
  if (actor === undefined || fields === undefined) return false
  const state = encodedStateOf(actor)
  return state instanceof Unsupported || !isSame(state, encodeState(fields))
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return a === b || Buffer.compare(a, b) === 0
}

/**
 * Whether two encoded actor states have the same class version. The version is the first byte of each state.
 * Different versions mean that a migration has run, so comparing the two states cannot show whether a call
 * changed the actor.
 */
function isOfVersion(row: Uint8Array, next: Uint8Array): boolean {
  return row[0] === next[0]
}
