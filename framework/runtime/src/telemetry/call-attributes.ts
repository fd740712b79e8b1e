import type { ActorMethod } from "@lockstep/actor"
import { isException, type Outcome } from "@lockstep/core"
import type { Attributes } from "@opentelemetry/api"
import { ATTRIBUTES, SPANS, RPC_SYSTEM } from "./names.ts"

/**
 * Maximum distinct `error.type` values per method. Bounds metric cardinality, because actors can throw
 * arbitrary codes.
 */
const ERROR_TYPES_MAX = 64
/** The OpenTelemetry semantic conventions' fallback value for `error.type`. */
const OTHER_ERROR = "_OTHER"

/** Caches the metric attributes of calls, by method and error type. */
export class CallAttributeCache {
  readonly #common: Attributes
  readonly #methods = new Map<ActorMethod, MethodAttributes>()

  constructor(common: Attributes) {
    this.#common = common
  }

  of(type: string, member: ActorMethod, errorType: string | undefined): Attributes {
    let method = this.#methods.get(member)
    if (method === undefined) {
      const [rpcSystem, rpcMethod] = [RPC_SYSTEM, SPANS.call(type, member.name)]
      method = new MethodAttributes({
        [ATTRIBUTES.rpcSystem]: rpcSystem,
        [ATTRIBUTES.rpcMethod]: rpcMethod,
        ...this.#common,
      })
      this.#methods.set(member, method)
    }
    return method.of(errorType)
  }
}

/** Caches the metric attributes of one method, by error type. */
class MethodAttributes {
  readonly #succeeded: Attributes
  readonly #failed = new Map<string, Attributes>()

  constructor(common: Attributes) {
    this.#succeeded = common
  }

  of(errorType: string | undefined): Attributes {
    if (errorType === undefined) return this.#succeeded
    const known = this.#failed.get(errorType)
    if (known !== undefined) return known
    if (this.#failed.size >= ERROR_TYPES_MAX && errorType !== OTHER_ERROR) return this.of(OTHER_ERROR)
    const attributes = { ...this.#succeeded, [ATTRIBUTES.errorType]: errorType }
    this.#failed.set(errorType, attributes)
    return attributes
  }
}

/** Whether an outcome stands for an exception other than an ActorError. */
export function isUnexpected(outcome: Outcome): boolean {
  return outcome._tag === "Threw" && isException(outcome)
}

export function errorTypeOf(outcome: Outcome): string | undefined {
  switch (outcome._tag) {
    case "Returned":
      return undefined
    case "Threw":
      return outcome.code
    case "Refused":
      return outcome.reason
  }
}
