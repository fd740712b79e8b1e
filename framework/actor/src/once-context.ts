import { digest, encode } from "@lockstep/core"
import { callerNameOf } from "./access.ts"
import type { ActorContext } from "./context.ts"
import type { ExecutedActor, Execution, ExecutorOptions } from "./execution.ts"
import type { KeyedCall } from "./idempotency.ts"

/** Where a command stands that runs once. */
interface Place {
  readonly execution: Execution
  readonly target: ExecutedActor
  readonly index: number
  readonly keyed: KeyedCall | undefined
}

/** What a command that runs once may know. */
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

  /** There is no position in a log. */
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
    // whoever asks again is another client, and the primary may have died after it had used the outside world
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
