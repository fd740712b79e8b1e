import type { ActorClass } from "../actor-class.ts"
import type { ParametersWithoutContext } from "../actor-context.ts"
import type { InjectionToken } from "../dependency.ts"
import type { Duration } from "../duration.ts"
import type { ActorLogger } from "../logger.ts"

/**
 * The context of a workflow, which is its last parameter. Its methods return steps. A step begins when the workflow
 * writes `yield*` before it, or before an `all` or `race` that contains it. A step that fails throws an ActorError.
 */
export interface WorkflowContext {
  /** The run's id. */
  readonly id: string
  /** The key of this actor. */
  readonly key: string
  /** The workflow's version when the run began. New code branches on it to keep the steps of older runs. */
  readonly version: number
  /** The log's time at which the run began, or last resumed, in milliseconds since the Unix epoch. */
  readonly now: number
  /** The authenticated name of the caller that started the run, as in a command's context. */
  readonly callerName: string | undefined
  /** Logs a line, also in an effect. A replay logs nothing. */
  readonly log: ActorLogger
  /** Returns a random number in [0, 1), which no caller can predict. Every replica and every replay computes the same number. */
  random(): number
  /** Returns a version 4 UUID, which no caller can predict. Every replica and every replay computes the same UUID. */
  uuid(): string
  /**
   * Returns the methods of an actor in this group or a linked one. Each call is a step that executes exactly once,
   * and has the method's result. Calling a workflow starts a child run, and waits for its result. Arguments and
   * results must be data of up to 64 KiB. The class needs `messaging: true`.
   */
  actor<Instance extends object>(
    actorClass: ActorClass<Instance>,
    key: string,
    options?: { readonly idempotencyKey?: string },
  ): ActorSteps<Instance>
  /** Waits for a duration, or until a date. A time that has passed ends the wait at the next log entry. */
  sleep(time: Duration | Date): Step<void>
  /**
   * Waits until the condition returns a truthy value, and has that value. The condition runs at once, and after each
   * command of this actor. It may read `this`. A change of a field or a variable fails the run. After `timeout`, the
   * step fails with the code `TimedOut`.
   */
  until<Value>(condition: () => Value, timeout?: Duration): Step<Exclude<Value, Falsy>>
  /**
   * Runs an outside effect on one replica, possibly more than once. That replica's result is believed. A failed attempt is
   * repeated on the next replica, unless it throws an ActorError. The result must be data of up to 64 KiB.
   */
  run<Value>(
    name: string,
    effect: (attempt: EffectAttempt) => Value,
    options?: EffectOptions,
  ): Step<Awaited<Value>>
  /**
   * Runs steps or generators side by side, and has all their results. If one fails, cancels the others, waits until
   * they have ended, and throws the first error.
   */
  all<const Parts extends ReadonlyArray<Step<unknown>>>(parts: Parts): Step<ResultsOf<Parts>>
  /**
   * Like `all`, but has the result or error of the part that ends first. Cancels the others, and waits for them. If
   * the first was a sleep or a timeout, and another part still succeeds, has the result of that part.
   */
  race<const Parts extends ReadonlyArray<Step<unknown>>>(parts: Parts): Step<ResultsOf<Parts>[number]>
  /**
   * Registers a compensation, which is a step or a generator that has not begun. If the run fails or is cancelled,
   * the compensations run in reverse order. One that fails becomes a dead letter, and the others still run.
   */
  undo(compensation: Step<unknown>): void
}

/** Something that a workflow waits for with `yield*`: the result of a context's method, or a generator of steps. */
export interface Step<Result> {
  [Symbol.iterator](): Steps<Result>
}

/** The return type of a workflow, and of a generator function that a workflow uses. */
export type Steps<Result> = Generator<StepRequest, Result, unknown>

/** The value that a step yields to Lockstep. */
export interface StepRequest {
  readonly _tag: "StepRequest"
}

/** The result of `context.actor()`: an actor's methods as steps, without their context parameters. */
export type ActorSteps<Instance> = {
  readonly [
    Name in keyof Instance as Instance[Name] extends AnyMethod ? Name : never
  ]: Instance[Name] extends (...args: infer Args) => infer Result
    ? (
        ...args: ParametersWithoutContext<Args>
      ) => Step<Result extends Steps<infer Final> ? Final : Awaited<Result>>
    : never
}

/** The argument of an outside effect. */
export interface EffectAttempt {
  /** The same on every attempt of this effect. Pass it to the other system, so that it can deduplicate. */
  readonly id: string
  /** The number of this attempt, from 1. */
  readonly attempt: number
  /** Aborts when the attempt times out, when the step is cancelled, and when the replica stops. */
  readonly signal: AbortSignal
  /** Returns this replica's value of a dependency: see `dependency()`. */
  readonly inject: <Value>(token: InjectionToken<Value>) => Value
}

/** Options for `context.run()`. */
export interface EffectOptions {
  /** The number of attempts that may fail, time out or end with their replica before the step fails. Default: 10. */
  readonly attempts?: number
  /** The time that one attempt may take. Default: 30 seconds. */
  readonly timeout?: Duration
  /** The pause after the first failed attempt. It doubles each time, up to a minute. Default: 200 ms. */
  readonly backoff?: Duration
}

type ResultsOf<Parts> = {
  -readonly [Index in keyof Parts]: Parts[Index] extends Step<infer Result> ? Result : never
}
type Falsy = false | 0 | 0n | "" | null | undefined
type AnyMethod = (...args: Array<never>) => unknown
