import type { ActorClass } from "./actor-class.ts"
import type { InjectionToken } from "./dependency.ts"
import type { ActorLogger } from "./logger.ts"
import type { SendOptions } from "./send-options.ts"

/**
 * Gives a command the time, randomness and its caller's identity. In a state machine all values derive from
 * the log, so they are the same on every replica. A method receives the context by declaring it as its last
 * parameter, named `context` or `ctx`. Callers do not pass it. `Event` is the type of the events that the
 * method emits.
 */
export interface ActorContext<Event = unknown> {
  /**
   * The time in milliseconds since the Unix epoch. In a state machine: the time at which the log ordered the
   * command, which never decreases. In other modes: the clock of the executing replica, which may go back
   * after a failover.
   */
  readonly now: number
  /**
   * The log position of the command's entry. Always 0 in modes that execute a command on a single replica.
   */
  readonly seq: number
  /** The key of this actor. */
  readonly key: string
  /** The id of the client that issued the command. For a message: `<group>:<class>:<key>` of its sender. */
  readonly caller: string
  /**
   * The caller's authenticated name, as listed in the deployment manifest. Undefined unless the group
   * requires clients to sign their requests. For a message: `<group>:<class>` of its sender.
   */
  readonly callerName?: string | undefined
  /**
   * A unique id for this command that stays the same across retries. External systems can use it to
   * deduplicate.
   */
  readonly id: string
  /** Returns a random number in [0, 1), which no caller can predict. Every replica computes the same number. */
  random(): number
  /** Returns a version 4 UUID, which no caller can predict. Every replica computes the same UUID. */
  uuid(): string
  /**
   * Logs a message with fields, such as `context.log.info("paid", { amount })`. Each line carries the class, the
   * method, the command's id and the trace's ids. In development, a line is printed once for all replicas.
   */
  readonly log: ActorLogger
  /** For a recurring timer, the number of periods that have passed without a firing. Otherwise 0. */
  readonly missed: number
  /**
   * Returns the commands of another actor, or of this one. Calling one sends a message, which executes exactly
   * once and after the earlier messages from this actor to that one. With `options`, the message is a timer.
   * Messages are kept or undone together with this command's state. Both classes need `messaging: true`.
   *
   * Throws InvalidArgument for an invalid key, option or argument, for arguments over 64 KiB, and if the class
   * is in a group that is not linked with this one.
   */
  send<Instance extends object>(
    actorClass: ActorClass<Instance>,
    key: string,
    options?: SendOptions,
  ): MessageSender<Instance>
  /**
   * Returns the commands and queries of another actor, for a method with the option `transaction`. Calling one runs it
   * at once, and returns its result. Its changes are kept or undone together with this method's.
   *
   * A callee's ActorError undoes that call, and may be caught. Any other failure ends the whole transaction, even if it
   * is caught. In a method without the option, a call throws a TypeError that undoes the command.
   */
  call<Instance extends object>(actorClass: ActorClass<Instance>, key: string): Callee<Instance>
  /** Cancels this actor's timer with this name. Does nothing if there is none. Needs `messaging: true`. */
  cancel(name: string): void
  /**
   * Publishes an event to the readers of `client.events()`. The event is kept or undone together with this
   * command's state. Needs `messaging: true`. Throws InvalidArgument unless it is plain data of up to 64 KiB.
   */
  emit(event: Event): void
  /**
   * Deletes this actor's fields and timers when the command ends. The command's messages and events are still
   * delivered. The next command finds a new actor. Throws an ActorError with the code `RunsOpen` while a workflow
   * of the actor has not ended.
   */
  delete(): void
  /**
   * Returns this replica's value of a dependency, such as an HTTP client or a pool: see `dependency()`. Throws
   * TypeError if there is none, and in a `stateMachine`, whose commands do no I/O.
   */
  inject<Value>(token: InjectionToken<Value>): Value
}

/** The result of `context.send()`: the commands of an actor, without their context parameters and results. */
export type MessageSender<Instance> = {
  readonly [
    Name in keyof Instance as Instance[Name] extends AnyMethod ? Name : never
  ]: Instance[Name] extends (...args: infer Args) => unknown
    ? (...args: ParametersWithoutContext<Args>) => void
    : never
}

/** The result of `context.call()`: the commands and queries of an actor, without their context parameters. */
export type Callee<Instance> = {
  readonly [Name in keyof Instance as Instance[Name] extends AnyMethod ? Name : never]: CalleeMethod<
    Instance[Name]
  >
}

/** A method without a context keeps its type, including its overloads and type parameters. */
type CalleeMethod<Method> = Method extends (...args: infer Args) => infer Result
  ? Args["length"] extends ParametersWithoutContext<Args>["length"]
    ? Method
    : (...args: ParametersWithoutContext<Args>) => Result
  : never

/** The result is `void`, so that the test does not need a result that is still being inferred. */
type AnyMethod = (...args: Array<never>) => void

/** The parameters that a client passes: the method's parameters without a trailing context. */
export type ParametersWithoutContext<Parameters extends ReadonlyArray<unknown>> =
  Parameters extends readonly [...infer Front, infer Last]
    ? IsContext<Last> extends true
      ? Front
      : Parameters
    : Parameters extends readonly []
      ? Parameters
      : Parameters extends readonly [...infer Front, (infer Last)?]
        ? IsContext<Exclude<Last, undefined>> extends true
          ? Front
          : Parameters
        : Parameters

type IsContext<Value> = 0 extends 1 & Value // `any` is an ordinary argument
  ? false
  : [ActorContext] extends [Value]
    ? [Value] extends [ActorContext]
      ? true
      : false
    : [Value] extends [{ undo(compensation: never): void; until: unknown; readonly version: number }] // a WorkflowContext
      ? [Value] extends [never]
        ? false
        : true
      : false
