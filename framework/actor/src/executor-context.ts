import { digest, encode } from "@lockstep/core"
import { callerNameOf } from "./access.ts"
import type { ActorContext } from "./context.ts"
import type { ActorToExecute, ExecutionRequest, ExecutorOptions } from "./execution.ts"
import type { IdempotentCall } from "./idempotency.ts"

/** Locates a command within an `ExecutionRequest`. */
interface CommandLocation {
  readonly execution: ExecutionRequest
  readonly target: ActorToExecute
  readonly index: number
  readonly keyed: IdempotentCall | undefined
}

/**
 * The `ActorContext` in modes where a single replica executes a command. Uses that replica's clock and
 * randomness.
 */
export class SingleReplicaActorContext implements ActorContext {
  readonly #options: ExecutorOptions
  readonly #location: CommandLocation
  #hasEnded = false

  constructor(options: ExecutorOptions, of: CommandLocation) {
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
    return this.#location.execution.client
  }

  get callerName(): string | undefined {
    return callerNameOf(this.caller, this.#options.callers)
  }

  get id(): string {
    this.#live()
    const { execution, target, index, keyed } = this.#location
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

  #live(): ExecutorOptions {
    if (!this.#hasEnded) return this.#options
    throw new Error(
      "an actor's context was used after its command had ended. Copy the values that you need from the context while the command runs",
    )
  }
}
