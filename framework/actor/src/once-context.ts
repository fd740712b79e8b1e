import { digest, encode } from "@lockstep/core"
import { callerNameOf } from "./access.ts"
import type { ActorContext } from "./context.ts"
import type { ExecutedActor, Execution, ExecutorOptions } from "./execution.ts"
import type { KeyedCall } from "./idempotency.ts"

/** Locates a command within an `ExecutionRequest`. */
interface Place {
  readonly execution: Execution
  readonly target: ExecutedActor
  readonly index: number
  readonly keyed: KeyedCall | undefined
}

/**
 * The `ActorContext` in modes where a single replica executes a command. Uses that replica's clock and
 * randomness.
 */
export class OnceContext implements ActorContext {
  readonly #options: ExecutorOptions
  readonly #of: Place
  #isOver = false

  constructor(options: ExecutorOptions, of: Place) {
    this.#options = options
    this.#of = of
  }

  end(): void {
    this.#isOver = true
  }

  get now(): number {
    return this.#live().clock()
  }

  /** Always 0: the command has no log position. */
  get seq(): number {
    this.#live()
    return 0
  }

  get key(): string {
    this.#live()
    return this.#of.target.key
  }

  get caller(): string {
    this.#live()
    return this.#of.execution.client
  }

  get callerName(): string | undefined {
    return callerNameOf(this.caller, this.#options.callers)
  }

  get id(): string {
    this.#live()
    const { execution, target, index, keyed } = this.#of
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
    if (!this.#isOver) return this.#options
    throw new Error(
      "an actor's context was used after its command had ended: read what you need during the command",
    )
  }
}
