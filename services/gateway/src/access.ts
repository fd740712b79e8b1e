import { Caller, closingRefusal } from "./caller.ts"
import { checkLimit } from "./limits.ts"
import type { GatewayCaller, GatewayLimits, GatewayOptions } from "./options.ts"
import { quote, Refusal } from "./problem.ts"
import { hashToken } from "./token.ts"

/** Decides who a request is from. */
export interface Access {
  /** Returns undefined if the request has no valid token. Throws a Refusal. */
  identify(request: Request): Caller | undefined
  /** The callers that are known from the start. */
  readonly permanent: ReadonlyArray<Caller>
  close(): Promise<void>
}

/** Throws TypeError if the callers are invalid. */
export function accessOf(
  { callers, connect, authorize, webhooks = {} }: GatewayOptions,
  limits: GatewayLimits,
): Access {
  if (callers === "open") return new OpenAccess(connect, limits)
  if (!Array.isArray(callers) || callers.length === 0)
    throw new TypeError(
      'callers must list at least one caller with its tokenHashes, or be "open" for development.',
    )
  const isUnreachable = ({ name, tokenHashes }: GatewayCaller): boolean =>
    tokenHashes === undefined && authorize === undefined && !Object.values(webhooks).includes(name)
  if (callers.some(isUnreachable))
    throw new TypeError(
      `callers[${callers.findIndex(isUnreachable)}].tokenHashes must be an array, unless authorize or webhooks names the caller.`,
    )
  return new TokenAccess(callers, connect, limits)
}

export function unauthorizedRefusal({ headers }: Request): Refusal {
  return BEARER.test(headers.get("authorization") ?? "")
    ? new Refusal("Unauthorized", "The bearer token is unknown, or has been replaced.", {
        headers: { "www-authenticate": 'Bearer error="invalid_token"' },
      })
    : new Refusal("Unauthorized", 'Send the header "Authorization: Bearer TOKEN".', {
        headers: { "www-authenticate": "Bearer" },
      })
}

const BEARER = /^bearer /i
const CALLER_NAME = /^[A-Za-z0-9_-]{1,32}$/
const NAME_RULE = 'must be 1 to 32 letters, digits, "_" or "-"'

class TokenAccess implements Access {
  readonly permanent: ReadonlyArray<Caller>
  /** The time of a lookup can reveal only a hash, and no token can be derived from that. */
  readonly #byHash = new Map<string, Caller>()

  constructor(
    callers: ReadonlyArray<GatewayCaller>,
    connect: GatewayOptions["connect"],
    limits: GatewayLimits,
  ) {
    this.permanent = callers.map((given, index) => {
      const { name, tokenHashes = [], requestsPerSecond = limits.requestsPerSecond } = given
      if (typeof name !== "string" || !CALLER_NAME.test(name))
        throw new TypeError(`callers[${index}].name ${NAME_RULE}; got ${JSON.stringify(name)}.`)
      checkLimit(`callers[${index}].requestsPerSecond`, requestsPerSecond)
      const options = { name: "lockstep-gateway", ...connect, ...given.connect, callerName: name }
      const caller = new Caller(options, requestsPerSecond)
      if (!Array.isArray(tokenHashes)) throw new TypeError(`callers[${index}].tokenHashes must be an array.`)
      for (const hash of tokenHashes) this.#add(hash, caller)
      return caller
    })
  }

  identify({ headers }: Request): Caller | undefined {
    const header = headers.get("authorization") ?? ""
    return BEARER.test(header) ? this.#byHash.get(hashToken(header.slice("bearer ".length))) : undefined
  }

  async close(): Promise<void> {
    await Promise.all(this.permanent.map((caller) => caller.close()))
  }

  #add(hash: string, caller: Caller): void {
    // The message omits the value, which may be a token by mistake.
    if (!/^[0-9a-f]{64}$/i.test(hash))
      throw new TypeError(`Each of the tokenHashes of caller ${caller.name} must be a result of hashToken().`)
    const owner = this.#byHash.get(hash.toLowerCase()) ?? caller
    if (owner !== caller)
      throw new TypeError(
        `The callers ${owner.name} and ${caller.name} have the same token. Give each its own.`,
      )
    this.#byHash.set(hash.toLowerCase(), caller)
  }
}

/** The number of named callers that an open gateway keeps connected. */
const OPEN_CALLERS_MAX = 32

class OpenAccess implements Access {
  readonly permanent: readonly [Caller]
  readonly #create: (name?: string) => Caller
  /** The named callers, least recently used first. */
  readonly #named = new Map<string, Caller>()
  #isClosed = false

  constructor(connect: GatewayOptions["connect"], { requestsPerSecond }: GatewayLimits) {
    this.#create = (callerName) =>
      new Caller(
        { name: "lockstep-gateway", ...connect, ...(callerName && { callerName }) },
        requestsPerSecond,
      )
    this.permanent = [this.#create()]
  }

  identify(request: Request): Caller {
    if (this.#isClosed) throw closingRefusal()
    const name = request.headers.get("lockstep-caller")
    if (name === null) return this.permanent[0]
    if (!CALLER_NAME.test(name))
      throw new Refusal("InvalidRequest", `The header Lockstep-Caller ${NAME_RULE}; got ${quote(name)}.`)
    if (!this.#named.has(name) && this.#named.size >= OPEN_CALLERS_MAX) this.#evict()
    const caller = this.#named.get(name) ?? this.#create(name)
    this.#named.delete(name)
    this.#named.set(name, caller)
    return caller
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all([...this.permanent, ...this.#named.values()].map((caller) => caller.close()))
  }

  #evict(): void {
    const [name, caller] = [...this.#named].find(([, { isIdle }]) => isIdle) ?? []
    if (name === undefined || caller === undefined)
      throw new Refusal("RateLimited", `${OPEN_CALLERS_MAX} named callers are busy. Use fewer names at once.`)
    this.#named.delete(name)
    void caller.close()
  }
}
