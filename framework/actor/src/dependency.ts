/** Something that commands use for I/O, such as an HTTP client or a connection pool. See {@link dependency}. */
export interface Dependency<Value> {
  /** The name in error messages. */
  readonly name: string
  /** Creates the value. Undefined if the host must provide it. */
  readonly create: (() => Value) | undefined
  /** Releases a value that `create` has returned. */
  close?(value: Awaited<Value>): unknown
}

/** The argument of `context.inject()`: a {@link Dependency}, or a class whose instance the host provides. */
export type InjectionToken<Value> = Dependency<Value> | (abstract new (...args: never) => Value)

/** The result of {@link provide}. */
export interface Provider {
  /** The dependency or class that commands ask for. */
  readonly token: InjectionToken<unknown>
  /** The value that they receive. */
  readonly value: unknown
}

/**
 * Declares a dependency, which commands obtain with `context.inject()`. It is no part of any actor's state.
 * Each replica calls `create` on first use, and `close` when it stops. If `create` throws or rejects, the command
 * fails, and the next one tries again. `stateMachine` commands do no I/O, so they have no dependencies.
 *
 * @example
 * ```ts
 * import { type ActorContext, Command, dependency } from "lockstep"
 *
 * const Rates = dependency("rates", () => new URL(process.env["RATES_URL"] ?? "http://127.0.0.1:8080"))
 *
 * class Price {
 *   rate = 1
 *
 *   @Command()
 *   async refresh(context: ActorContext): Promise<void> {
 *     const response = await fetch(context.inject(Rates))
 *     this.rate = Number(await response.text())
 *   }
 * }
 * ```
 */
export function dependency<Value>(
  name: string,
  create?: () => Value,
  close?: (value: Awaited<Value>) => unknown,
): Dependency<Value> {
  return Object.freeze({ name, create, ...(close && { close }) })
}

/**
 * Sets the value of a dependency, or the instance of a class, for the `dependencies` option of `host()`,
 * `develop()` and `createTestContext()`. It takes the place of `create`. Lockstep does not close this value.
 *
 * @example
 * ```ts
 * import { dependency, provide } from "lockstep"
 *
 * const Mailer = dependency<{ send(to: string): Promise<void> }>("mailer")
 * const dependencies = [provide(Mailer, { send: async (to) => console.log("mail to", to) })]
 * ```
 */
export function provide<Value>(token: InjectionToken<Value>, value: NoInfer<Value>): Provider {
  return { token, value }
}
