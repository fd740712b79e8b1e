import { digest, encode } from "@lockstep/core"
import { callerNameOf } from "./access.ts"
import type { ActorContext } from "./actor-context.ts"
import type { InjectionToken } from "./dependency.ts"
import { type CommandScope, EffectContext } from "./effect-context.ts"
import type { ActorToExecute, ExecutionRequest, ExecutorOptions } from "./execution.ts"
import type { IdempotentCall } from "./idempotency.ts"
import { senderIdOf, senderNameOf } from "./messaging.ts"

/** Locates a command within an `ExecutionRequest`. */
interface CommandLocation extends Omit<CommandScope, "routes"> {
  readonly execution: ExecutionRequest
  readonly target: ActorToExecute
  readonly index: number
  readonly keyed: IdempotentCall | undefined
}

/**
 * The `ActorContext` in modes where a single replica executes a command. Uses that replica's clock and
 * randomness.
 */
export class SingleReplicaActorContext extends EffectContext implements ActorContext {
  readonly #options: ExecutorOptions
  readonly #location: CommandLocation
  #hasEnded = false

  constructor(options: ExecutorOptions, of: CommandLocation) {
    super()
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
    const { execution, target, index, keyed, message } = this.#location
    if (message !== undefined) return message.id
    // Derive the id from the key: a retry may come from another client, after the primary did external I/O
    // and crashed.
    if (keyed !== undefined) return digest(encode([target.type, target.key, keyed.key]))
    return `${execution.client}/${execution.session}/${execution.number + index}`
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
    return { definition, member, message, routes: execution.routes }
  }

  #live(): ExecutorOptions {
    if (!this.#hasEnded) return this.#options
    throw new Error(
      "an actor's context was used after its command had ended. Copy the values that you need from the context while the command runs",
    )
  }
}
