import { ActorError, digest } from "@lockstep/core"
import type { ActorDefinition, ActorMethod } from "../actor-class.ts"
import type { WorkflowRules } from "../earlier/workflow-rules.ts"
import { StackProbe } from "./finally-block.ts"
import { digestOf, type StepArguments } from "./step-arguments.ts"
import { type Settled, stepError } from "./step-outcome.ts"
import type { EffectAttempt, Step, StepRequest, Steps } from "./workflow-context.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The work of a step that the history records. */
export type StepSpec =
  | (StepArguments & {
      readonly kind: "call" | "child"
      readonly definition: ActorDefinition
      readonly member: ActorMethod
      readonly key: string
    })
  | { readonly kind: "sleep"; readonly dueMsAt: (nowMs: number) => number }
  | { readonly kind: "until"; readonly condition: () => unknown; readonly timeoutMs: number | undefined }
  | {
      readonly kind: "effect"
      readonly name: string
      readonly effect: (attempt: EffectAttempt) => unknown
      readonly policy: EffectPolicy
    }

export interface EffectPolicy {
  readonly attempts: number
  readonly timeoutMs: number
  readonly backoffMs: number
}

/** The execution that tasks belong to. */
export interface TaskHost {
  /** The rules under which the run began. */
  readonly rules: WorkflowRules
  /** Names the place at which the code creates a task: its generator, and a count within that generator. */
  nextPlace(): string
  /** Queues work, so that a long chain of tasks needs no deep stack. */
  later(work: () => void): void
  /** Visits the parts in order, depth first, once the current work has returned and before any queued work. */
  visit(parts: ReadonlyArray<Task>, visitor: (part: Task, index: number) => void): void
  /** Records that a step begins. Returns the error that ends the run instead, if the history is full. */
  begin(step: RecordedStep): Settled | undefined
  /** Asks for the end of a step that has begun. */
  abort(step: RecordedStep): void
  /** Resumes a generator under the determinism guard. Returns the task that it waits for next, or its end. */
  resume(generator: Steps<unknown>, input: Settled, branch: Branch): Task | Settled
  /** Finds the point at which a generator waits. */
  probe(generator: Steps<unknown>): StackProbe
  /** Notes that an error has left a part of an `all` or a `race`. Returns true if no code has meant that error. */
  escaped(error: unknown): boolean
  /** Notes that the code waits for a task that has ended. */
  reused(task: Task): void
  /** True once the run has broken a rule. No `catch` of the workflow sees that failure. */
  readonly isBroken: boolean
}

/** A step, an `all`, a `race` or a generator. It starts at most once, and keeps its result. */
export abstract class Task implements Step<unknown> {
  /** False until the workflow has yielded the task, or passed it to `all`, `race` or `undo`. */
  isUsed = false
  result: Settled | undefined
  /** Whether the task has ended only because time has passed. */
  isDeadline = false
  /** Whether a cancellation was thrown into its code, so that its result does not stand for finished work. */
  isInterrupted = false
  /** The task that has started this one, and waits for it. */
  parent: Task | undefined
  protected readonly host: TaskHost
  protected cancelCount = 0
  #listeners: Array<(result: Settled) => void> | undefined

  constructor(host: TaskHost) {
    this.host = host
  }

  abstract get description(): string

  get hasStarted(): boolean {
    return this.#listeners !== undefined
  }

  get isCancelled(): boolean {
    return this.cancelCount > 0
  }

  *[Symbol.iterator](): Steps<unknown> {
    this.isUsed = true
    const request = new TaskRequest(this)
    for (;;) {
      const input = yield request
      if (!StackProbe.is(input)) return input
      input.capture(Task.prototype[Symbol.iterator])
    }
  }

  /** Starts the task unless it has started, and calls the listener once it has ended. */
  follow(listener: (result: Settled) => void, follower?: Task): void {
    const { result } = this
    if (result !== undefined) {
      this.host.reused(this)
      return this.host.later(() => listener(result))
    }
    const isNew = this.#listeners === undefined
    ;(this.#listeners ??= []).push(listener)
    if (!isNew) return
    this.parent = follower
    this.start()
  }

  /** Asks a running task to end. It ends only when its steps have. */
  cancel(): void {
    if (this.#listeners === undefined || this.result !== undefined) return
    if (this.cancelCount++ === 0 || this.host.rules.repeatsCancellations) this.stop()
  }

  settle(result: Settled): void {
    this.result = result
    for (const listener of this.#listeners?.splice(0) ?? []) this.host.later(() => listener(result))
  }

  protected abstract start(): void
  protected abstract stop(): void
}

export class TaskRequest implements StepRequest {
  readonly _tag = "StepRequest"
  readonly task: Task

  constructor(task: Task) {
    this.task = task
  }
}

export function cancellation(): Settled {
  return { error: stepError("Cancelled", "the step was cancelled") }
}

/** A step that the history records. */
export class RecordedStep extends Task {
  readonly spec: StepSpec
  /** 0 until the step has begun. */
  number = 0
  startedMs = 0
  /** Whether the step has begun as part of a compensation. */
  isUndo = false
  /** Unlike the number, it does not depend on the order in which concurrent generators get their results. */
  readonly place = this.host.nextPlace()
  /** Takes the number's place in the ids of effects and requests, if the history gives the step a label. */
  label: string | undefined
  #target: string | undefined

  constructor(host: TaskHost, spec: StepSpec) {
    super(host)
    this.spec = spec
  }

  /** The actor and method of a call, or the name of an effect. */
  get target(): string {
    const { spec } = this
    if (spec.kind === "effect") return spec.name
    return "member" in spec
      ? (this.#target ??= `${spec.definition.type}(${JSON.stringify(spec.key)}).${spec.member.name}`)
      : ""
  }

  /** The digest by which a replay compares a call's arguments. Durations and options may change. */
  get digest(): string {
    return "member" in this.spec ? digestOf(this.spec, this.host.rules) : ""
  }

  get description(): string {
    const { kind } = this.spec
    if (kind === "effect") return `context.run(${JSON.stringify(this.target)})`
    return this.target === "" ? `context.${kind}()` : `${this.target}()`
  }

  override settle(result: Settled): void {
    const { kind } = this.spec
    const isTimedOut =
      "error" in result && result.error instanceof ActorError && result.error.code === "TimedOut"
    this.isDeadline = kind === "sleep" ? "value" in result : kind === "until" && isTimedOut
    super.settle(result)
  }

  protected start(): void {
    const refusal = this.host.begin(this)
    if (refusal !== undefined) this.settle(refusal)
  }

  /** Only a child run can catch a cancellation, and so need another. */
  protected stop(): void {
    if (this.cancelCount === 1 || this.spec.kind === "child") this.host.abort(this)
  }
}

/** Runs a generator, one task at a time. */
export class Branch extends Task {
  readonly place = shorten(this.host.nextPlace())
  /** The number of steps and generators that its code has created. */
  createdCount = 0
  readonly #generator: Steps<unknown>
  #current: Task | undefined
  /** True from a cancellation until the generator has been told. */
  #isCancelling = false
  /** Whether that cancellation waits for the end of a `finally` block. */
  #isDeferred = false
  /** Whether the generator has waited for anything but time. */
  #hasWorked = false

  constructor(host: TaskHost, generator: Steps<unknown>) {
    super(host)
    this.#generator = generator
  }

  get description(): string {
    return "a generator"
  }

  /** Whether an error of the awaited task would run a `finally` block, and then end this branch uncancelled. */
  get throwsThroughFinally(): boolean {
    return !this.isCancelled && this.host.probe(this.#generator).throwsThroughFinally
  }

  /** Whether the waiting generator is inside a `catch` or `finally` block. */
  get isCleaningUp(): boolean {
    return this.host.probe(this.#generator).isCleaningUp
  }

  /** Whether the waiting generator is inside a `finally` block, which a cancellation must not interrupt. */
  get #isProtected(): boolean {
    return this.host.rules.protectsFinally && this.host.probe(this.#generator).isInFinally
  }

  protected start(): void {
    this.#advance({ value: undefined })
  }

  protected stop(): void {
    this.#isCancelling = true
    if (this.#current === undefined) return
    this.#isDeferred = this.#isProtected
    if (!this.#isDeferred) this.#current.cancel()
  }

  /** A step that has succeeded despite a cancellation delivers its result, so that the generator can undo it. */
  #advance(result: Settled): void {
    if (this.#current !== undefined) this.#hasWorked ||= !this.#current.isDeadline
    this.isDeadline = this.#current !== undefined && !this.#hasWorked
    this.isInterrupted ||= this.#isCancelling && this.#current?.isInterrupted === true
    this.#current = undefined
    if ("error" in result && this.host.isBroken) return this.settle(result)
    const isToldNow = this.#isCancelling && !this.#isDeferred && "error" in result
    if (isToldNow) [this.#isCancelling, this.isInterrupted] = [false, true]
    const next = this.host.resume(this.#generator, isToldNow ? cancellation() : result, this)
    if (!(next instanceof Task)) return this.settle(next)
    this.#isDeferred = this.#isCancelling && this.#isProtected
    if (this.#isCancelling && !this.#isDeferred) return this.host.later(() => this.#advance(cancellation()))
    this.#current = next
    next.follow((ended) => this.#advance(ended), this)
  }
}

/** Keeps the places in deeply nested generators small. */
function shorten(place: string): string {
  return place.length > 100 ? digest(place) : place
}

/** An `all` or a `race`. Once its result is decided, it cancels the other parts, and waits until they have ended. */
export class Parallel extends Task {
  /** Whether a generator is among the parts, at any depth. */
  readonly hasGenerator: boolean
  readonly #kind: "all" | "race"
  readonly #parts: ReadonlyArray<Task>
  readonly #values: Array<unknown> = []
  #decided: Settled | undefined
  /** Whether the result is an error that no code has meant. */
  #hasCrashed = false
  #running = 0

  constructor(host: TaskHost, kind: "all" | "race", parts: ReadonlyArray<Task>) {
    super(host)
    this.#kind = kind
    this.#parts = parts
    this.hasGenerator = parts.some(
      (part) => part instanceof Branch || (part instanceof Parallel && part.hasGenerator),
    )
  }

  get description(): string {
    return `context.${this.#kind}()`
  }

  protected start(): void {
    this.#running = this.#parts.length
    if (this.#running === 0) return this.settle({ value: [] })
    this.host.visit(this.#parts, (part, index) =>
      part.follow((result) => this.#partEnded(part, index, result), this),
    )
  }

  protected stop(): void {
    this.host.visit(this.#parts, (part) => part.cancel())
  }

  #partEnded(part: Task, index: number, result: Settled): void {
    if ("value" in result) this.#values[index] = result.value
    if (this.#kind === "all") this.isInterrupted ||= part.isInterrupted
    if (this.#decided === undefined && (this.#kind === "race" || "error" in result)) {
      this.#decide(part, result)
      this.#hasCrashed = "error" in result && this.host.escaped(result.error)
      // A cancellation from outside has reached the other parts already, and must not reach them twice.
      if (!this.isCancelled) this.stop()
    } else if (this.host.rules.heedsCancelledParts && !this.#hasCrashed) this.#reconsider(part, result)
    if (--this.#running === 0) this.settle(this.#decided ?? { value: this.#values })
  }

  /** The workflow must learn of a bug in a cancelled part, and of work that is done although a race has given up. */
  #reconsider(part: Task, result: Settled): void {
    this.#hasCrashed = "error" in result && !(part instanceof RecordedStep) && this.host.escaped(result.error)
    const isSuccess = "value" in result && !part.isDeadline && !part.isInterrupted
    const hasGivenUp = this.#kind === "race" && (this.isDeadline || this.isInterrupted)
    if (this.#hasCrashed || (hasGivenUp && isSuccess)) this.#decide(part, result)
  }

  #decide(part: Task, result: Settled): void {
    this.#decided = result
    this.isDeadline = part.isDeadline
    this.isInterrupted = part.isInterrupted || (this.isCancelled && "error" in result)
  }
}
