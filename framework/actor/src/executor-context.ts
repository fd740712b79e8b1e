import { digest, encode } from "@lockstep/core"
import { callerNameOf } from "./access.ts"
import type { ActorContext } from "./actor-context.ts"
import type { InjectionToken } from "./dependency.ts"
import { type CommandScope, ActionContext } from "./action-context.ts"
import type { ActorToExecute, CommandToExecute, ExecutionRequest, ExecutorOptions } from "./execution.ts"
import type { IdempotentCall } from "./idempotency.ts"
import { type ActorLogger, createLogger } from "./logger.ts"
import { senderIdOf, senderNameOf } from "./messaging.ts"
import type { CommandIdentity, CommandTraceHandle } from "./observer.ts"
import { CURRENT_RULES } from "./execution-rules.ts"

/** Locates a command within an `ExecutionRequest`. */
interface CommandLocation extends Omit<CommandScope, "routes" | "rules"> {
  readonly execution: ExecutionRequest
  readonly target: ActorToExecute
  readonly index: number
  readonly keyed: IdempotentCall | undefined
}

/** Describes the command at `index` to an observer. */
export function executedCommandOf(
  { actors, commands, client, session, number }: ExecutionRequest,
  index: number,
  keyed: IdempotentCall | undefined,
): CommandIdentity {
  const { actor, member, message } = commands[index] as CommandToExecute // the executor checked the index
  const { type, key } = actors[actor] as ActorToExecute // likewise
  // Derive the id from the key: a retry may come from another client, after the primary did external I/O
  // and crashed.
  const keyedId = keyed && digest(encode([type, key, keyed.key]))
  const id = message?.id ?? keyedId ?? `${client}/${session}/${number + index}`
  return { type, member, key, seq: 0, id, client, message }
}

/**
 * The `ActorContext` in modes where a single replica executes a command. Uses that replica's clock and
 * randomness.
 */
export class SingleReplicaActorContext extends ActionContext implements ActorContext {
  readonly #observation: CommandTraceHandle | undefined
  readonly #options: ExecutorOptions
  readonly #location: CommandLocation
  #hasEnded = false

  constructor(options: ExecutorOptions, of: CommandLocation, observation?: CommandTraceHandle) {
    super()
    this.#observation = observation
    this.#options = options
    this.#location = of
  }

  end(): void {
    this.#hasEnded = true
  }

  get now(): number {
    return this.#live().clock()
  }

  /**
   * The command's log position. Always 0 here, because a command that a single replica executes has no log
   * position while it runs.
   */
  get seq(): number {
    this.#live()
    return 0
  }

  get key(): string {
    this.#live()
    return this.#location.target.key
  }

  get caller(): string {
    this.#live()
    const { execution, message } = this.#location
    return message === undefined ? execution.client : senderIdOf(message)
  }

  get callerName(): string | undefined {
    const { message } = this.scope()
    return message === undefined ? callerNameOf(this.caller, this.#options.callers) : senderNameOf(message)
  }

  get id(): string {
    this.#live()
    const { execution, index, keyed } = this.#location
    return executedCommandOf(execution, index, keyed).id
  }

  /** Works also after the command has ended, for work that the command has left running. */
  get log(): ActorLogger {
    const { execution, index, keyed } = this.#location
    return createLogger((line) =>
      this.#options.observer?.log?.(executedCommandOf(execution, index, keyed), line, this.#observation),
    )
  }

  random(): number {
    return this.#live().random()
  }

  uuid(): string {
    return this.#live().uuid()
  }

  inject<Value>(token: InjectionToken<Value>): Value {
    const { injector } = this.#live()
    if (injector !== undefined) return injector.get(token)
    throw new TypeError(
      "context.inject() is not available in a simulation, which has no I/O. Test this method with develop() or createTestContext().",
    )
  }

  protected scope(): CommandScope {
    this.#live()
    const { definition, member, message, execution } = this.#location
    return { definition, member, rules: CURRENT_RULES, message, routes: execution.routes }
  }

  #live(): ExecutorOptions {
    if (!this.#hasEnded) return this.#options
    throw new Error(
      "an actor's context was used after its command had ended. Copy the values that you need from the context while the command runs",
    )
  }
}
