import type { Dependency, InjectionToken, Provider } from "./dependency.ts"

/** Holds the dependencies of one replica. All its groups and partitions share them. */
export class Injector {
  readonly #provided: ReadonlyMap<unknown, unknown>
  /** The values that this injector has created, oldest first. */
  readonly #created = new Map<Dependency<unknown>, unknown>()
  #isClosed = false

  /** Throws TypeError unless every element is a result of `provide()`. */
  constructor(providers: ReadonlyArray<Provider> = []) {
    if (!Array.isArray(providers) || !providers.every((one: Provider | undefined) => isToken(one?.token)))
      throw new TypeError("`dependencies` must be an array such as [provide(Mailer, mailer)].")
    this.#provided = new Map(providers.map(({ token, value }: Provider) => [token, value]))
  }

  get<Value>(token: InjectionToken<Value>): Value {
    if (!isToken(token))
      throw new TypeError("context.inject() needs a class, or the result of dependency(). Check the import.")
    const value = this.#provided.has(token) ? this.#provided.get(token) : this.#createOnce(token)
    return value as Value // provide() and dependency() check the type
  }

  /** Closes the created values, newest first. A failure becomes a warning, and the other values are still closed. */
  async close(): Promise<void> {
    this.#isClosed = true
    const created = [...this.#created].toReversed()
    this.#created.clear()
    for (const [token, value] of created) {
      try {
        if (token.close !== undefined) await token.close(await value)
      } catch (error) {
        process.emitWarning(`The dependency ${token.name} could not be closed: ${String(error)}`)
      }
    }
  }

  #createOnce(token: InjectionToken<unknown>): unknown {
    if (typeof token === "function" || token.create === undefined)
      throw new TypeError(
        `The dependency ${token.name} has no value. Pass \`dependencies: [provide(…)]\` to host() or develop(), or declare it with dependency(name, create).`,
      )
    if (this.#created.has(token)) return this.#created.get(token)
    if (this.#isClosed)
      throw new Error(`The dependency ${token.name} is closed, because the replica has stopped.`)
    const value = token.create()
    this.#created.set(token, value)
    if (value instanceof Promise) value.catch(() => this.#created.delete(token))
    return value
  }
}

function isToken(value: unknown): value is InjectionToken<unknown> {
  return typeof value === "function" || (typeof value === "object" && value !== null && "create" in value)
}
