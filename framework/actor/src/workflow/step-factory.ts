import { InvalidArgument, inheritsFromDate } from "@lockstep/core"
import type { ActorClass } from "../actor-class.ts"
import { checkActorKey } from "../client.ts"
import { ownMembersHandler } from "../context-members.ts"
import { defineActor } from "../definition.ts"
import { type Duration, DURATION_HINT, millisecondsOf, TIME_MS_MAX } from "../duration.ts"
import { checkIdempotencyKey } from "../idempotency.ts"
import type { ActorLogger } from "../logger.ts"
import { methodUnder } from "../earlier/class-view.ts"
import { RandomStream } from "../random-stream.ts"
import { stepArgumentsOf } from "./step-arguments.ts"
import { stepError } from "./step-outcome.ts"
import {
  Branch,
  type EffectPolicy,
  Parallel,
  RecordedStep,
  type StepSpec,
  Task,
  type TaskHost,
} from "./task.ts"
import type {
  ActorSteps,
  EffectAttempt,
  EffectOptions,
  Step,
  Steps,
  WorkflowContext,
} from "./workflow-context.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The facts of a run that never change. */
export type RunIdentity = Pick<WorkflowContext, "id" | "key" | "version" | "callerName"> & {
  /** Keys the run's random numbers. Undefined if the run has begun without a secret. */
  readonly secret?: string | undefined
}

/** The execution that a context belongs to. */
export interface ContextHost extends TaskHost {
  readonly nowMs: number
  readonly log: ActorLogger
  /** Throws unless the workflow's own code is running, outside conditions and effects. */
  checkInBody(use: string): void
  created(task: Task): void
  addCompensation(task: Task): void
}

/** Returns the context of one execution of a run. */
export function createWorkflowContext(host: ContextHost, run: RunIdentity): WorkflowContext {
  const context = new StepFactory(host, run)
  return host.rules.bindsContext ? new Proxy<StepFactory>(context, OWN_MEMBERS) : context
}

const OWN_MEMBERS = ownMembersHandler(
  Object.keys({
    id: true,
    key: true,
    version: true,
    callerName: true,
    now: true,
    log: true,
    random: true,
    uuid: true,
    actor: true,
    sleep: true,
    until: true,
    run: true,
    all: true,
    race: true,
    undo: true,
  } satisfies Record<keyof WorkflowContext, true>),
)

/** The members of a run's context. It only creates tasks. */
class StepFactory implements WorkflowContext {
  readonly id: string
  readonly key: string
  readonly version: number
  readonly callerName: string | undefined
  readonly #host: ContextHost
  /** A generator that is passed twice is one task. */
  #branches: WeakMap<object, Task> | undefined
  readonly #secret: string | undefined
  #random: RandomStream | undefined

  constructor(host: ContextHost, { id, key, version, callerName, secret }: RunIdentity) {
    this.#host = host
    this.#secret = secret
    this.id = id
    this.key = key
    this.version = version
    this.callerName = callerName
  }

  get now(): number {
    return this.#host.nowMs
  }

  get log(): ActorLogger {
    return this.#host.log
  }

  random(): number {
    return this.#stream("context.random()").real()
  }

  uuid(): string {
    return this.#stream("context.uuid()").uuid()
  }

  actor<Instance extends object>(
    actorClass: ActorClass<Instance>,
    key: string,
    { idempotencyKey }: { readonly idempotencyKey?: string } = {},
  ): ActorSteps<Instance> {
    const definition = defineActor(actorClass)
    const { type } = definition
    asStepError(() => checkActorKey(type, key))
    if (idempotencyKey !== undefined) asStepError(() => checkIdempotencyKey(type, idempotencyKey))
    if (!definition.messaging)
      throw invalid(
        `a workflow can call ${type} only if it has \`messaging: true\`. Otherwise call it in context.run()`,
      )
    const methods: Record<string, (...args: Array<unknown>) => unknown> = {}
    for (const member of definition.members.values().map((one) => methodUnder(this.#host.rules, one)))
      methods[member.name] = (...given) => {
        const args = asStepError(() => stepArgumentsOf(member, given, idempotencyKey, this.#host.rules))
        return this.#step({
          kind: member.workflow === undefined ? "call" : "child",
          definition,
          member,
          key,
          ...args,
        })
      }
    return methods as unknown as ActorSteps<Instance> // defineActor() validated these methods
  }

  sleep(time: Duration | Date): Step<void> {
    const ms = lengthOf("context.sleep()", inheritsFromDate(time) ? time.getTime() : time)
    const dueMsAt = (nowMs: number): number =>
      Math.min(Math.max(nowMs, inheritsFromDate(time) ? ms : nowMs + ms), TIME_MS_MAX)
    return this.#step({ kind: "sleep", dueMsAt })
  }

  until<Result>(condition: () => unknown, timeout?: Duration): Step<Result> {
    if (typeof condition !== "function")
      throw invalid("context.until() needs a function, such as () => this.isPaid")
    const timeoutMs =
      timeout === undefined ? undefined : Math.max(0, lengthOf("the timeout of context.until()", timeout))
    return this.#step({ kind: "until", condition, timeoutMs })
  }

  run<Result>(
    name: string,
    effect: (attempt: EffectAttempt) => unknown,
    options: EffectOptions = {},
  ): Step<Result> {
    if (
      typeof name !== "string" ||
      !/^.{1,128}$/u.test(name) ||
      !name.isWellFormed() ||
      typeof effect !== "function"
    )
      throw invalid(
        'context.run() needs a name of 1 to 128 characters and a function, as in context.run("mail", () => …)',
      )
    return this.#step({ kind: "effect", name, effect, policy: policyOf(options) })
  }

  all<Result>(parts: ReadonlyArray<Step<unknown>>): Step<Result> {
    return this.#parallel("all", parts)
  }

  race<Result>(parts: ReadonlyArray<Step<unknown>>): Step<Result> {
    return this.#parallel("race", parts)
  }

  undo(compensation: Step<unknown>): void {
    this.#host.checkInBody("context.undo()")
    this.#host.addCompensation(this.#taskOf("context.undo()", compensation))
  }

  #parallel<Result>(kind: "all" | "race", parts: ReadonlyArray<Step<unknown>>): Step<Result> {
    if (!Array.isArray(parts)) throw invalid(`context.${kind}() needs an array of steps`)
    if (kind === "race" && parts.length === 0) throw invalid("context.race() needs at least one step")
    const tasks = parts.map((part: unknown) => this.#taskOf(`context.${kind}()`, part))
    return this.#register(new Parallel(this.#host, kind, tasks))
  }

  #step<Result>(spec: StepSpec): Step<Result> {
    return this.#register(new RecordedStep(this.#host, spec))
  }

  #register<Result>(task: Task): Step<Result> {
    this.#host.created(task)
    return task as Step<Result> // `WorkflowContext` states each step's result
  }

  #taskOf(user: string, part: unknown): Task {
    if (part instanceof Task) return Object.assign(part, { isUsed: true })
    if (!isGenerator(part))
      throw invalid(
        `${user} takes steps and generators. Pass them without yield*, and call a generator function first`,
      )
    const branch = (this.#branches ??= new WeakMap()).get(part) ?? new Branch(this.#host, part)
    this.#branches.set(part, branch)
    return branch
  }

  #stream(use: string): RandomStream {
    this.#host.checkInBody(use)
    return (this.#random ??= new RandomStream(this.#secret, this.id))
  }
}

export function isGenerator(value: unknown): value is Steps<unknown> {
  return Object.prototype.toString.call(value) === "[object Generator]"
}

function policyOf({ attempts = 10, timeout = 30_000, backoff = 200 }: EffectOptions): EffectPolicy {
  const [timeoutMs, backoffMs] = [lengthOf("`timeout`", timeout), lengthOf("`backoff`", backoff)]
  if (
    !Number.isSafeInteger(attempts) ||
    attempts < 1 ||
    timeoutMs < 1 ||
    timeoutMs > TIMEOUT_MS_MAX ||
    backoffMs < 0
  )
    throw invalid(
      "an effect needs at least 1 attempt, a timeout from 1 ms to 24 days, and a backoff of at least 0",
    )
  return { attempts, timeoutMs, backoffMs }
}

const TIMEOUT_MS_MAX = 24 * 86_400_000

function lengthOf(subject: string, value: unknown): number {
  const ms = millisecondsOf(value)
  if (ms === undefined) throw invalid(`${subject} must be ${DURATION_HINT}`)
  return ms
}

/** An ActorError carries its text to the run's caller, if the workflow does not catch it. */
function invalid(problem: string): Error {
  return stepError("InvalidArgument", problem)
}

function asStepError<Result>(run: () => Result): Result {
  try {
    return run()
  } catch (cause) {
    throw cause instanceof InvalidArgument ? invalid(`${cause.target}: ${cause.detail}`) : cause
  }
}
