import {
  ActorError,
  decode,
  invariant,
  isStackOverflow,
  bareOutcomeOf,
  type ValueForm,
  LEGACY_FORM,
} from "@lockstep/core"
import type { ActorDefinition, ActorMethod, WorkflowMethod } from "../actor-class.ts"
import { Admission } from "../admission.ts"
import { decodeResult } from "../arguments.ts"
import { type ActorLogger, type ActorLogLine, createLogger } from "../logger.ts"
import { isActorError } from "../outcome.ts"
import { hasPrivateMethods } from "../private-field.ts"
import { ignoreRejection, isThenable } from "../promise.ts"
import { tryReadOnly } from "../read-only-view.ts"
import { callMethod } from "../rehydrate.ts"
import { copyOfActor } from "../row.ts"
import { createActorView, FieldSnapshot, InstanceView, type WatchedActor } from "./actor-view.ts"
import { type ConditionSource, conditionSourceOf, UNKNOWN_SOURCE } from "./condition-source.ts"
import { type FilledDefaults, filledDefaultsOf } from "./filled-defaults.ts"
import { StackProbe } from "./finally-block.ts"
import type { ReadSet } from "./read-set.ts"
import { earlierDigestsOf } from "./step-arguments.ts"
import { type ContextHost, createWorkflowContext, isGenerator, type RunIdentity } from "./step-factory.ts"
import {
  decodeSettled,
  encodeSettled,
  failureOutcome,
  hasUnknownEffect,
  isEngineError,
  isUnexpected,
  markDefect,
  type Settled,
  stepError,
  withFrames,
  withoutFrames,
} from "./step-outcome.ts"
import { Branch, cancellation, Parallel, RecordedStep, Task, TaskRequest } from "./task.ts"
import type { Steps } from "./workflow-context.ts"
import { runUserCode, UserCodeFailure, type UserCodeSite } from "../user-code.ts"
import { type AsyncScope, currentScope } from "../async-scope.ts"
import { CURRENT_WORKFLOW_RULES, type WorkflowRules } from "../earlier/workflow-rules.ts"
import { classUnder } from "../earlier/class-view.ts"
import type { Ambient } from "../guard.ts"
import { RandomStream } from "../random-stream.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

export const HISTORY_STEPS_MAX = 10_000
export const HISTORY_BYTES_MAX = 4 * 1024 * 1024
/** The size with which a step counts, besides its target and its result. */
const STEP_OVERHEAD_BYTES = 40
const SUSPECTED_STEPS_MAX = 200
/** A condition that reads more values gets a copy of the actor, which is faster to read than a view. */
const VIEW_READS_MAX = 1000
const REASON_LENGTH_MAX = 1000
const OVERFLOW_COMPENSATIONS_MAX = 100

/** A decision of a workflow's code. A replay must make the same `Begin` and `Abort` decisions. */
export type ExecutionOutput =
  | { readonly _tag: "Begin"; readonly step: RecordedStep; readonly isUndo: boolean }
  /** A sleep or an `until` has ended by this. Any other step still needs its result. */
  | { readonly _tag: "Abort"; readonly step: RecordedStep }
  | { readonly _tag: "UndoFailed"; readonly compensation: Task; readonly outcome: Uint8Array }
  /** The workflow has thrown an error that is probably a bug. `reason` describes the exception of a condition. */
  | { readonly _tag: "Threw"; readonly error: unknown; readonly reason?: string | undefined }
  /**
   * An error that no code has meant has left the body or a part of an `all` or `race`, or will leave it after a
   * `finally` block. The decisions that follow clean up for it, so the engine drops them if it suspends the run.
   * `step` has failed with the error.
   */
  | {
      readonly _tag: "Crashed"
      readonly reason: string
      readonly error: unknown
      readonly step: number | undefined
    }
  | { readonly _tag: "Log"; readonly line: ActorLogLine }

/** The scope of an effect's attempt, which receives the lines of `context.log`. */
export interface EffectScope extends AsyncScope {
  log(line: ActorLogLine): void
}

/** One evaluation of the condition of the step with this number. */
interface Evaluation {
  readonly condition: () => unknown
  readonly source: ConditionSource
  readonly number: number
  readonly nowMs: number
}

interface RunEnding {
  readonly state: "completed" | "failed" | "cancelled"
  readonly outcome: Uint8Array
}

/**
 * Runs a workflow's generator. Its state depends only on the run's arguments and on the inputs that it was given, so
 * a replica may drop it at any time and build it again. Each input runs the code until every branch waits.
 */
export class WorkflowExecution implements ContextHost {
  /** The steps that have begun and not ended, in the order of their numbers. */
  readonly open = new Map<number, RecordedStep>()
  /** The number of open steps that are an `until`. */
  conditionCount = 0
  /** True once an input has reached code that has passed a generator to `all` or `race`. Timing then orders the steps. */
  isOrderOpen = false
  /** Set once the run has ended, including its compensations. */
  ending: RunEnding | undefined
  /** The error with which the body has ended. Only for operators: its stack differs between replicas. */
  thrown: unknown
  readonly rules: WorkflowRules
  readonly onFailure: WorkflowRules["onFailure"]
  /** Set if the run's arguments do not fit the workflow's present schemas. The execution must then not start. */
  readonly argumentsProblem: string | undefined
  /** Undefined if the rules of the entry leave the arguments as they were stored. */
  readonly #filledDefaults: FilledDefaults | undefined
  readonly #entryRules: WorkflowRules
  readonly #maySuspend: boolean
  readonly #definition: ActorDefinition
  readonly #args: ReadonlyArray<unknown>
  readonly #form: ValueForm
  readonly #target: string
  readonly #id: string
  readonly #secret: string | undefined
  readonly #site: UserCodeSite
  readonly #root: Task
  readonly #queue: Array<() => void> = []
  /** Takes the place of the call stack for nested tasks. Each element visits one part, or returns false at its end. */
  readonly #visits: Array<() => boolean> = []
  readonly #compensations: Array<Task> = []
  /** The tasks that the code has created since it was last resumed. */
  readonly #created: Array<Task> = []
  /** The number of the step that each error comes from. */
  #failedSteps: WeakMap<object, number> | undefined
  #outputs: Array<ExecutionOutput> = []
  #nowMs = 0
  #stepCount = 0
  #historyBytes = 0
  #isCancelRequested = false
  #isInBody = false
  #hasBranched = false
  /** The branch whose code runs, or ran last. */
  #branch: Branch | undefined
  #mayHaveChangedVariable = false
  /** Set if the code needs a real instance as `this`. */
  readonly #instance: InstanceView | undefined
  /** The view or the copy of the actor, while a condition runs. */
  #actor: object | undefined
  /** The fields that the running condition has read, if it may write. */
  #fields: FieldSnapshot | undefined
  /** Collects the reads of the running condition. */
  #reads: ReadSet | undefined
  /** The first violation of a rule. */
  #fault: Settled | undefined
  /** The run's end, while its compensations run. */
  #failure: RunEnding | undefined

  constructor(
    definition: ActorDefinition,
    member: ActorMethod,
    run: RunIdentity & {
      readonly args: Uint8Array
      readonly rules: WorkflowRules
      readonly startedMs?: number
    },
    entryRules = CURRENT_WORKFLOW_RULES,
  ) {
    const workflow = member.workflow as WorkflowMethod // only workflows are executed
    this.#entryRules = entryRules
    this.onFailure = workflow.onFailure ?? run.rules.onFailure
    this.#maySuspend = this.onFailure === "suspend" && entryRules.rescuesRuns
    this.#definition = definition
    this.#form = member.form
    this.#target = member.target
    this.#id = run.id
    this.#secret = run.secret
    this.rules = run.rules
    this.#site = {
      kind: "workflow",
      isDeterministic: true,
      type: definition.type,
      key: run.key,
      member: member.name,
      ambient: this.#ambientOf(run.id),
      rules: run.rules,
      describe: () => `the workflow ${member.target}`,
    }
    const view = createActorView(
      definition,
      (name) => {
        if (name !== undefined) this.#fields?.note(name)
        this.#reads?.noteField(name)
        return this.#actor
      },
      (problem) => this.#refuse(problem),
    )
    const args = decode(run.args, definition.values.wire) as Array<unknown> // the start encoded an array
    this.#args = args
    if (entryRules.adaptsArguments) {
      const { startedMs } = entryRules.rebuildsArgumentsAtStart ? run : {}
      const origin = startedMs === undefined ? undefined : { caller: "", nowMs: startedMs, isOfRun: true }
      this.argumentsProblem = ADMISSION.validate({ definition, member }, args, origin)?.detail
      this.#filledDefaults = filledDefaultsOf(decode(run.args), args, member.form)
    }
    const needsInstance = run.rules.callsPrivateMethods && hasPrivateMethods(definition.actorClass)
    const instance = needsInstance ? copyOfActor(definition, undefined) : undefined
    this.#instance = instance && new InstanceView(instance, view)
    const self = this.#instance?.self ?? view
    this.#root = new Branch(this, bodyOf(member, workflow, self, [...args, createWorkflowContext(this, run)]))
  }

  get isCompensating(): boolean {
    return this.#failure !== undefined
  }

  /** Whether a cancellation would have an effect. A repeated one needs room in the history. */
  get isCancellable(): boolean {
    const mayRepeat = this.rules.repeatsCancellations && this.#historyBytes < HISTORY_BYTES_MAX
    return this.#root.result === undefined && (!this.#isCancelRequested || mayRepeat)
  }

  /**
   * False once a condition may have changed a variable of the workflow, which a replay would not repeat. Every
   * replica then replays, so that all see the same. Entries under earlier rules suspect every condition, but trust a
   * long history.
   */
  get isReusable(): boolean {
    const isTrusted = !this.#entryRules.refusesWritingConditions && this.#stepCount > SUSPECTED_STEPS_MAX
    return !this.#mayHaveChangedVariable || isTrusted
  }

  /** Whether a history's digest stands for the arguments that the code passes to this step. */
  hasDigest(step: RecordedStep, recorded: string): boolean {
    const { spec } = step
    if (step.digest === recorded) return true
    if (!("member" in spec) || this.#filledDefaults === undefined) return false
    return earlierDigestsOf(spec, this.#filledDefaults, this.rules).includes(recorded)
  }

  /** Whether the code waits for an open step inside a `catch` or `finally` block. */
  isCleanup(number: number): boolean {
    for (let task = this.open.get(number)?.parent; task !== undefined; task = task.parent)
      if (task instanceof Branch && task.isCleaningUp) return true
    return false
  }

  start(nowMs: number): ReadonlyArray<ExecutionOutput> {
    invariant(this.argumentsProblem === undefined, "a run starts only with arguments that fit its schemas")
    return this.#run(nowMs, () => this.#root.follow((result) => this.#bodyEnded(result)))
  }

  /** Ends an open step with its encoded outcome. */
  end(number: number, outcome: Uint8Array, nowMs: number): ReadonlyArray<ExecutionOutput> {
    invariant(this.#root.hasStarted, "a step ends only after its run has started")
    const step = this.open.get(number)
    if (step !== undefined) this.#close(step)
    this.#historyBytes += outcome.length
    return this.#run(nowMs, () => {
      if (step === undefined) return
      const result = this.#resultOf(step, outcome)
      // A result that does not fit its schema is no ActorError. Its step has succeeded, and must not be repeated.
      if ("error" in result && result.error instanceof ActorError)
        (this.#failedSteps ??= new WeakMap()).set(result.error, number)
      // A `catch` that expects a timeout must not hide a mistake in the condition.
      if (step.spec.kind === "until" && this.rules.refusesWritingConditions && isMistake(result))
        this.#break(result)
      // Once the steps of a `finally` block are in the history, this step could not be repeated.
      const { parent } = step
      if ("error" in result && this.#maySuspend && parent instanceof Branch && parent.throwsThroughFinally)
        this.escaped(result.error)
      step.settle(result)
    })
  }

  cancel(nowMs: number): ReadonlyArray<ExecutionOutput> {
    invariant(this.#root.hasStarted, "a run is cancelled only after it has started")
    if (this.#isCancelRequested) this.#historyBytes += STEP_OVERHEAD_BYTES * (1 + this.open.size)
    this.#isCancelRequested = true
    return this.#run(nowMs, () => this.#root.cancel())
  }

  /**
   * Evaluates the condition of an open `until`, and adds its reads to `reads`. Returns the step's outcome, or undefined
   * if it must wait on. A replay evaluates no conditions, so this must leave no trace in the execution.
   */
  check(
    { spec, number }: RecordedStep,
    actor: WatchedActor,
    nowMs: number,
    reads?: ReadSet,
  ): Uint8Array | undefined {
    if (spec.kind !== "until") return undefined
    invariant(this.open.has(number), "only the condition of an open step is evaluated")
    const source = this.#entryRules.refusesWritingConditions
      ? conditionSourceOf(spec.condition, this.#definition.actorClass.prototype, this.rules)
      : UNKNOWN_SOURCE
    // No trap sees a condition list the fields of an instance.
    if (this.#instance !== undefined) reads?.note(actor.current, "keys")
    const evaluation = { condition: () => this.#withSelf(() => spec.condition()), source, number, nowMs }
    // A condition that the view cannot serve runs again, so it must not have changed a variable.
    const mayRepeat = !source.mayChangeVariable && source.changedVariable === undefined
    const viewed = mayRepeat ? this.#checkView(evaluation, actor.current, reads) : undefined
    if (viewed !== undefined) return viewed.outcome
    reads?.invalidate()
    const copy = actor.copy()
    return copy && this.#checkCopy(evaluation, copy)
  }

  /** Returns undefined if the condition writes, throws or reads too much. */
  #checkView(
    evaluation: Evaluation,
    actor: object,
    reads: ReadSet | undefined,
  ): { readonly outcome: Uint8Array | undefined } | undefined {
    const [site, before] = [this.#siteOf(evaluation), this.#nowMs]
    ;[this.#reads, this.#nowMs] = [reads, evaluation.nowMs]
    const evaluate = (view: object): unknown => {
      this.#actor = view
      return evaluation.condition()
    }
    const result = runUserCode(site, () =>
      tryReadOnly(this.#definition, actor, evaluate, VIEW_READS_MAX, reads?.note),
    )
    const viewed =
      result === undefined || UserCodeFailure.is(result)
        ? undefined
        : { outcome: result.value ? this.#encode(result, site) : undefined }
    ;[this.#actor, this.#reads, this.#nowMs] = [undefined, undefined, before]
    return viewed
  }

  #checkCopy(evaluation: Evaluation, actor: object): Uint8Array | undefined {
    const { condition, source, nowMs } = evaluation
    const isStrict = this.rules.refusesWritingConditions
    if (isStrict && source.changedVariable !== undefined)
      return this.#refusalOfChange(`\`${source.changedVariable}\``)
    this.#mayHaveChangedVariable ||= source.mayChangeVariable
    const { form } = classUnder(this.#entryRules.version, this.#definition)
    const fields = isStrict && source.mayWrite ? new FieldSnapshot(actor, form) : undefined
    const input =
      isStrict && source.mayChangeVariable ? new FieldSnapshot({ args: this.#args }, form) : undefined
    input?.note("args")
    const before = this.#nowMs
    ;[this.#actor, this.#fields, this.#nowMs] = [actor, fields, nowMs]
    const site = this.#siteOf(evaluation)
    const result = this.#guarded(site, () => {
      const value = condition()
      if (!isThenable(value)) return value
      ignoreRejection(value)
      return this.#refuse("the condition of context.until() must not be async. Do I/O in context.run()")
    })
    this.#fields = undefined
    const outcome = "error" in result || result.value ? this.#encode(result, site) : undefined
    // The outcome has only an exception's name. The end of the step, which follows at once, returns this output.
    if ("error" in result && !(result.error instanceof ActorError))
      this.#outputs.push({ _tag: "Threw", error: result.error, reason: this.#reasonOf(result.error) })
    ;[this.#actor, this.#nowMs] = [undefined, before]
    if (fields?.restoreIfChanged() === true) return this.#refusalOfChange("its actor")
    return input?.restoreIfChanged() === true ? this.#refusalOfChange("an argument of its workflow") : outcome
  }

  #siteOf({ number, nowMs }: Evaluation): UserCodeSite {
    return { ...this.#site, kind: "condition", ambient: this.#ambientOf(`${this.#id}/${number}/${nowMs}`) }
  }

  #refusalOfChange(subject: string): Uint8Array {
    const problem = `the condition of context.until() changes ${subject}, but may only read. Use the value that it returns, and change the actor in a command`
    return failureOutcome("InvalidWorkflow", `${this.#target}: ${problem}`)
  }

  // The members below serve the tasks and the context.

  get nowMs(): number {
    this.#reads?.invalidate()
    return this.#nowMs
  }

  get isBroken(): boolean {
    return this.#fault !== undefined
  }

  get log(): ActorLogger {
    return createLogger((line) => {
      if (this.#isInBody) return void this.#outputs.push({ _tag: "Log", line })
      const scope: (AsyncScope & Partial<EffectScope>) | undefined = currentScope()
      if (this.#actor === undefined) scope?.log?.(line)
    })
  }

  nextPlace(): string {
    const branch = this.#isInBody ? this.#branch : undefined
    return branch === undefined ? "" : `${branch.place}.${++branch.createdCount}`
  }

  later(work: () => void): void {
    this.#queue.push(work)
  }

  visit(parts: ReadonlyArray<Task>, visitor: (part: Task, index: number) => void): void {
    const remaining = parts.entries()
    this.#visits.push(() => {
      const { done, value } = remaining.next()
      if (done !== true) visitor(value[1], value[0])
      return done !== true
    })
  }

  checkInBody(use: string): void {
    if (!this.#isInBody)
      this.#refuse(`${use} belongs in the workflow's own code, not in a condition or an effect`)
  }

  created(task: Task): void {
    if (!this.#isInBody) this.checkInBody(task.description) // the description is built only for the error
    this.#created.push(task)
    this.#hasBranched ||= task instanceof Parallel && task.hasGenerator
  }

  addCompensation(task: Task): void {
    this.#compensations.push(task)
  }

  begin(step: RecordedStep): Settled | undefined {
    // Compensations get as much room again.
    const room = this.isCompensating ? 2 : 1
    if (this.#stepCount >= room * HISTORY_STEPS_MAX || this.#historyBytes >= room * HISTORY_BYTES_MAX) {
      const problem = `the history has reached its limit of ${HISTORY_STEPS_MAX} steps or ${HISTORY_BYTES_MAX} bytes. Wait with context.until() instead of polling, or continue in a new run`
      this.#break({ error: stepError("HistoryLimit", `${this.#target}: ${problem}`) })
    }
    if (this.#fault !== undefined) return this.#fault
    step.number = ++this.#stepCount
    step.startedMs = this.#nowMs
    step.isUndo = this.isCompensating
    this.#historyBytes += STEP_OVERHEAD_BYTES + step.target.length
    this.open.set(step.number, step)
    if (step.spec.kind === "until") this.conditionCount++
    this.#outputs.push({ _tag: "Begin", step, isUndo: this.isCompensating })
    return undefined
  }

  abort(step: RecordedStep): void {
    const { kind } = step.spec
    if (kind === "call") return // its outcome decides what to undo
    this.#outputs.push({ _tag: "Abort", step })
    if (kind !== "sleep" && kind !== "until") return
    this.#close(step)
    step.settle(cancellation())
  }

  probe(generator: Steps<unknown>): StackProbe {
    const probe = new StackProbe()
    runUserCode(this.#site, () => probe.sendTo(generator))
    return probe
  }

  escaped(error: unknown): boolean {
    const reason = this.isCompensating ? undefined : this.#reasonOf(error)
    if (reason === undefined) return false
    const step = this.#failedSteps?.get(Object(error))
    this.#outputs.push({ _tag: "Crashed", reason, error: withFrames(error), step })
    return true
  }

  /** A cancelled sleep would throw its cancellation into a run that nobody has cancelled. */
  reused(task: Task): void {
    const isCancelledSleep = task instanceof RecordedStep && task.spec.kind === "sleep" && !task.isDeadline
    if (!isCancelledSleep || this.#isCancelRequested || !this.rules.heedsCancelledParts) return
    const problem =
      "a race has cancelled this context.sleep(), so it cannot be used again. To share a deadline, give each race its own sleep until the same Date"
    this.#break({ error: stepError("InvalidWorkflow", `${this.#target}: ${problem}`) })
  }

  resume(generator: Steps<unknown>, input: Settled, branch: Branch): Task | Settled {
    this.#branch = branch
    this.#isInBody = true
    const result = this.#guarded(this.#site, () => {
      const next = this.#withSelf(() =>
        "error" in input ? generator.throw(input.error) : generator.next(input.value),
      )
      if (next.done !== true && !(next.value instanceof TaskRequest))
        this.#refuse("write `yield*` before a step, with the star. A promise belongs in context.run()")
      if (this.#created.some(isUnused))
        this.#checkUnused(next.value instanceof TaskRequest ? next.value.task : undefined)
      return next
    })
    this.#isInBody = false
    this.#created.length = 0
    if ("error" in result) return result
    if (this.#fault !== undefined) return this.#fault
    const { done, value } = result.value
    return done === true ? { value } : (value as TaskRequest).task // checked above
  }

  #withSelf<Result>(code: () => Result): Result {
    return this.#instance === undefined ? code() : this.#instance.run(code, this.#actor)
  }

  /** Describes an error, unless code has meant it as an answer. The error's getters are the workflow's code. */
  #reasonOf(error: unknown): string | undefined {
    const described = runUserCode({ ...this.#site, ambient: undefined }, () =>
      isUnexpected(error) ? describeError(error) : undefined,
    )
    return UserCodeFailure.is(described) ? "an error that cannot be read" : described
  }

  #close({ number, spec }: RecordedStep): void {
    if (this.open.delete(number) && spec.kind === "until") this.conditionCount--
    invariant(
      this.conditionCount >= 0 && this.conditionCount <= this.open.size,
      "every counted condition is an open step",
    )
  }

  /** Fails the run for a step that the code has dropped. The generators in `next` may still begin it when they start. */
  #checkUnused(next: Task | undefined): void {
    const created = [...this.#created]
    const check = (): void => {
      const unused = created.find(isUnused)
      if (unused === undefined) return
      const problem = `${unused.description} never began. Write \`yield*\` before it, or pass it to all, race or undo. To begin it later, keep a function that creates it`
      this.#break({ error: stepError("InvalidWorkflow", `${this.#target}: ${problem}`) })
    }
    if (next instanceof Parallel && next.hasGenerator) this.later(() => next.hasStarted && check())
    else check()
  }

  #run(nowMs: number, first: () => void): ReadonlyArray<ExecutionOutput> {
    this.#nowMs = nowMs
    this.isOrderOpen = this.#hasBranched
    this.#queue.push(first)
    for (const work of this.#queue) {
      work()
      for (let visit = this.#visits.at(-1); visit !== undefined; visit = this.#visits.at(-1))
        if (!visit()) this.#visits.pop()
    }
    this.#queue.length = 0
    const outputs = this.#outputs
    this.#outputs = []
    return outputs
  }

  #guarded<Value>(
    site: UserCodeSite,
    run: () => Value,
  ): { readonly value: Value } | { readonly error: unknown } {
    const compensationCount = this.#compensations.length
    const value = runUserCode(site, run)
    if (!UserCodeFailure.is(value)) return { value }
    const { error, violation } = value
    if (this.rules.failsOnOverflow && isStackOverflow(error))
      return this.#overflowed(error, compensationCount)
    if (violation === undefined) return { error }
    const failure = { error: stepError("Nondeterminism", `${violation.message}. Do I/O in context.run()`) }
    this.#outputs.push({ _tag: "Threw", error: violation }) // its stack names the file and line
    if (this.#isInBody) this.#break(failure)
    return failure
  }

  /**
   * The depth of an overflow differs between replicas, and so does what the code has done until then. The run
   * therefore fails, and keeps only the first compensations of that code, which every replica has reached.
   */
  #overflowed(cause: unknown, compensationCount: number): { readonly error: unknown } {
    const failure = { error: new RangeError("the workflow's code overflowed the stack", { cause }) }
    this.#compensations.splice(compensationCount + OVERFLOW_COMPENSATIONS_MAX)
    if (this.#isInBody) this.#break(failure)
    return failure
  }

  /** `Math.random` has a stream of its own, so that a library's use of it does not shift `context.random()`. */
  #ambientOf(seed: string): Ambient | undefined {
    if (!this.rules.hasAmbient) return undefined
    let stream: RandomStream | undefined
    return {
      now: () => this.nowMs,
      random: () => {
        this.#reads?.invalidate()
        return (stream ??= new RandomStream(this.#secret, `Math.random ${seed}`)).real()
      },
    }
  }

  /** Encoding runs the traps of a proxy, which are the workflow's code too. */
  #encode(settled: Settled, site = this.#site): Uint8Array {
    const encoded = this.#guarded(site, () => encodeSettled(settled, this.rules, this.#form))
    return "value" in encoded ? encoded.value : encodeSettled(encoded, this.rules, LEGACY_FORM)
  }

  /** Throws for a mistake in the workflow's code. In its body, the mistake also ends the run. */
  #refuse(problem: string): never {
    const error = stepError("InvalidWorkflow", `${this.#target}: ${problem}`)
    if (this.#isInBody) this.#break({ error })
    throw error
  }

  #break(fault: Settled): void {
    if (this.#fault !== undefined) return
    this.#fault = fault
    if ("error" in fault) this.escaped(fault.error)
    // Other branches may be waiting, even if this one is in a race that it would not decide.
    this.later(() => [...this.open.values()].forEach((step) => step.cancel()))
  }

  #resultOf({ spec }: RecordedStep, outcome: Uint8Array): Settled {
    const form = "member" in spec ? spec.member.form : this.#form
    const result = decodeSettled(form.kind === "legacy" ? bareOutcomeOf(outcome) : outcome, spec.kind, form)
    if (!("member" in spec)) return result
    if ("error" in result) {
      const isUnknown = this.rules.admitsUnknownEffects && hasUnknownEffect(result.error, spec.idempotencyKey)
      return isUnknown ? { error: Object.assign(result.error, { tookEffect: "unknown" }) } : result
    }
    const { member } = spec
    const returns = member.workflow === undefined ? member.returns : member.workflow.returns
    if (returns === undefined) return result
    const decoded = this.#guarded({ ...this.#site, kind: "schema", ambient: undefined }, () => {
      const value = decodeResult({ ...member, returns }, result.value as never) // a decoded value
      if (!isThenable(value)) return value
      ignoreRejection(value)
      return result.value // a replica cannot wait for a schema
    })
    return "error" in decoded && decoded.error instanceof Error
      ? { error: withoutFrames(decoded.error) }
      : decoded
  }

  #bodyEnded(settled: Settled): void {
    const result = this.#fault ?? settled
    const outcome = this.#encode(result)
    const decoded = decodeSettled(outcome)
    if ("value" in decoded) return void (this.ending = { state: "completed", outcome })
    this.#reportIfBug(result)
    this.escaped("error" in result ? result.error : stepError(decoded.error.code, decoded.error.data))
    const error = "error" in result ? result.error : undefined
    this.thrown = error
    const { separatesErrorCodes } = this.rules
    // Encoding has replaced a result or an error that is too large, or not data.
    const isReplaced = !(error instanceof ActorError) || error.code !== decoded.error.code
    const isCancelled =
      this.#isCancelRequested &&
      decoded.error.code === "Cancelled" &&
      (!separatesErrorCodes || isEngineError(error))
    this.#failure = isCancelled
      ? { state: "cancelled", outcome: CANCELLED }
      : {
          state: "failed",
          outcome:
            separatesErrorCodes && (isEngineError(error) || isReplaced) ? markDefect(outcome) : outcome,
        }
    this.#compensateNext()
  }

  #compensateNext(): void {
    this.#fault = undefined
    const compensation = this.#compensations.pop()
    if (compensation === undefined) return void (this.ending = this.#failure)
    compensation.follow((result) => {
      this.#reportIfBug(result)
      if ("error" in result)
        this.#outputs.push({ _tag: "UndoFailed", compensation, outcome: this.#encode(result) })
      this.#compensateNext()
    })
  }

  #reportIfBug(result: Settled): void {
    if (!("error" in result)) return
    const { error } = result
    if (!(error instanceof ActorError) || (isEngineError(error) && BUG_CODES.has(error.code)))
      this.#outputs.push({ _tag: "Threw", error: withFrames(error) })
  }
}

function isMistake(result: Settled): boolean {
  return "error" in result && result.error instanceof ActorError && result.error.code === "InvalidWorkflow"
}

function isUnused({ isUsed }: Task): boolean {
  return !isUsed
}

/** The text has no stack, which would differ between replicas. */
function describeError(error: unknown): string {
  const text = isActorError(error)
    ? error.message
    : error instanceof Error
      ? `${error.name}: ${error.message}`
      : `NonError: ${String(error)}`
  return text.slice(0, REASON_LENGTH_MAX).toWellFormed()
}

/** A run's arguments pass the same schemas as those of a call, a message or a timer. */
const ADMISSION = new Admission({ callers: undefined, guardsSchemas: true, supportsKeys: false })
const CANCELLED = encodeSettled({ error: stepError("Cancelled", "the run was cancelled") })
const BUG_CODES: ReadonlySet<unknown> = new Set(["InvalidWorkflow", "InvalidArgument", "HistoryLimit"])

/** Calls the method only when the generator first runs, so that schemas and default values run under the guard. */
function* bodyOf(
  member: ActorMethod,
  { body, returns }: WorkflowMethod,
  self: object,
  args: Array<unknown>,
): Steps<unknown> {
  const generator = callMethod({ ...member, workflow: undefined, implementation: body }, self, args)
  if (!isGenerator(generator)) throw new TypeError(`${member.target} returned no generator`)
  const result = yield* generator
  return callMethod(
    { ...member, workflow: undefined, args: undefined, returns, implementation: () => result },
    self,
    [],
  )
}
