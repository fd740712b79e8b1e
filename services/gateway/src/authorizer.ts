import { inspect } from "node:util"
import { type DynamicClient, InvalidJson, UnknownTarget } from "lockstep/dynamic"
import { unauthorizedRefusal } from "./access.ts"
import type { Caller } from "./caller.ts"
import type { Grant } from "./exchange.ts"
import { checkMethodOpened, checkOpened, checkSchemasApply } from "./exposure.ts"
import type { Authorization, GatewayLimits, GatewayOptions, GatewayTarget, TargetOf } from "./options.ts"
import { Refusal } from "./problem.ts"
import { Users } from "./users.ts"

const AUTHORIZE_TIMEOUT_MS = 10_000

/** Chooses the caller of a request that has no token: by `webhooks` or by `authorize`. */
export class Authorizer {
  readonly #callers: ReadonlyArray<Caller>
  readonly #authorize: GatewayOptions["authorize"]
  readonly #webhooks: ReadonlyMap<string, Caller>
  readonly #users: Users

  /** Throws TypeError for invalid options. */
  constructor(options: GatewayOptions, callers: ReadonlyArray<Caller>, limits: GatewayLimits) {
    const { authorize, webhooks = {} } = options
    if (options.callers === "open" && (authorize !== undefined || Object.keys(webhooks).length > 0))
      throw new TypeError(
        'An open gateway serves everyone, so it takes neither authorize nor webhooks. List its callers, such as [{ name: "web" }].',
      )
    if (authorize !== undefined && typeof authorize !== "function")
      throw new TypeError("authorize must be a function.")
    if (authorize !== undefined && Object.keys(webhooks).length > 0)
      throw new TypeError(
        "webhooks would let requests past authorize. Remove it, and let authorize return a caller for those methods.",
      )
    this.#callers = callers
    this.#authorize = authorize
    this.#users = new Users(limits.userRequestsPerSecond)
    this.#webhooks = new Map(
      Object.entries(webhooks).map(([method, name]) => {
        if (!/.\../.test(method))
          throw new TypeError(
            `Each key of webhooks must be like "Class.method"; got ${JSON.stringify(method)}.`,
          )
        return [method, this.#callerOf(name, `The webhook ${method}`)]
      }),
    )
    for (const [name, caller] of this.#webhooks) void warnIfUnknown(name, caller)
  }

  /** Returns any caller's client, to read a target. Throws a Refusal if no such request can be granted. */
  clientFor(request: Request): DynamicClient | Promise<DynamicClient> {
    if (this.#authorize === undefined && (this.#webhooks.size === 0 || request.method !== "POST"))
      throw unauthorizedRefusal(request)
    return (
      this.#callers.find(({ client }) => client !== undefined)?.client ??
      Promise.any(this.#callers.map((one) => one.connect())).catch(({ errors }: AggregateError) => {
        throw errors[0]
      })
    )
  }

  /** Admits a request. Rejects with a Refusal, or with TypeError for a mistake in the options. */
  async admit(request: Request, target: GatewayTarget, reader: DynamicClient): Promise<Grant> {
    const sender = target.kind === "call" && this.#webhooks.get(`${target.class}.${target.method}`)
    if (sender) return admitWebhook(sender, target)
    if (this.#authorize === undefined) throw unauthorizedRefusal(request)
    const answer = checkAnswer(
      await ask(this.#authorize, request, Object.freeze(this.#guarded(target, reader))),
    )
    if (answer.refuse === 401) throw new Refusal("Unauthorized", answer.detail ?? "Sign in first.")
    if (answer.refuse !== undefined)
      throw new Refusal("Forbidden", answer.detail ?? "You may not make this request. Nothing was executed.")
    const caller = this.#callerOf(answer.caller, "authorize")
    // All visitors who have not signed in may have the empty name.
    const user = answer.user ? this.#users.admit(answer.user, caller) : undefined
    if (user === undefined) caller.admit()
    await checkOpened(caller.client ?? (await caller.connect()), target, answer.caller)
    return { caller, user, isPublic: true }
  }

  /** `authorize` may read the arguments before it has chosen a caller. Their errors must describe no closed method. */
  #guarded(target: GatewayTarget, reader: DynamicClient): GatewayTarget {
    if (target.kind !== "call") return target
    const callers = this.#callers.flatMap(({ name }) => name ?? [])
    return { ...target, args: () => checkMethodOpened(reader, target, callers).then(target.args) }
  }

  #callerOf(name: string, source: string): Caller {
    const caller = this.#callers.find((one) => one.name === name)
    if (caller !== undefined) return caller
    throw new TypeError(
      `${source} names the caller ${JSON.stringify(name)}, but the gateway's callers are: ${this.#callers.map((one) => one.name).join(", ")}.`,
    )
  }
}

/** The sender of a misspelt webhook gets only 401. Readiness reports a failure to connect. */
async function warnIfUnknown(webhook: string, caller: Caller): Promise<void> {
  const dot = webhook.lastIndexOf(".")
  try {
    await (await caller.connect()).methodOf(webhook.slice(0, dot), webhook.slice(dot + 1))
  } catch (cause) {
    if (cause instanceof UnknownTarget)
      process.emitWarning(`The webhook ${webhook} is unknown: ${cause.detail}.`, "LockstepWarning")
  }
}

/** A method that does not see the request cannot check its sender, and would be open to everyone. */
async function admitWebhook(caller: Caller, { class: type, method }: TargetOf<"call">): Promise<Grant> {
  caller.admit()
  const client = await caller.connect()
  const described = await client.methodOf(type, method)
  checkSchemasApply(described)
  if (described.request !== undefined) return { caller, isPublic: true }
  throw new TypeError(
    `${type}.${method} is listed in webhooks, but cannot check a signature. Give it args: [HttpRequest.schema(…)], or remove it from webhooks.`,
  )
}

/** Anything but a well-formed answer refuses the request. */
function checkAnswer(answer: Authorization): Authorization {
  const { refuse, caller, user = "", detail = "", ...unknown } = Object(answer)
  const isValid =
    refuse === undefined
      ? typeof caller === "string" && typeof user === "string"
      : (refuse === 401 || refuse === 403) && typeof detail === "string"
  if (isValid && Object.keys(unknown).length === 0) return answer
  throw new TypeError(
    `authorize must return { caller, user? } with strings, or { refuse: 401 | 403 }; got ${inspect(answer, { depth: 0 })}.`,
  )
}

/** An error of the function, such as that of an actor that it has called, is not the answer to the request. */
async function ask(
  authorize: NonNullable<GatewayOptions["authorize"]>,
  request: Request,
  target: GatewayTarget,
): Promise<Authorization> {
  const { promise, reject } = Promise.withResolvers<never>()
  const late = `authorize has not returned within ${AUTHORIZE_TIMEOUT_MS} ms.`
  const timer = setTimeout(() => reject(new Error(late)), AUTHORIZE_TIMEOUT_MS)
  try {
    return await Promise.race([authorize(request, target), promise])
  } catch (cause) {
    // These come from `target.args()`.
    if (cause instanceof Refusal || cause instanceof InvalidJson) throw cause
    const detail =
      "The request could not be authorized. Nothing was executed. The gateway's log has the cause."
    throw new Refusal("InternalError", detail, { cause })
  } finally {
    clearTimeout(timer)
  }
}
