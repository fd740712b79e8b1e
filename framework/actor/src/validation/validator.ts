import type { StandardSchemaV1 } from "@standard-schema/spec"
import { guard } from "../guard.ts"
import { ignore, isThenable } from "../promise.ts"

/**
 * Validates one argument at a replica. Clients send the output of their own schema, so a validator checks the
 * output type of the replica's schema and never runs a transform.
 */
export interface Validator {
  readonly validate: (value: unknown) => Validated
  /** Descriptions of the schema parts that only clients can run, such as `a transform at .price`. */
  readonly gaps: ReadonlyArray<string>
}

/** The accepted value with defaults applied, or the validation issues. */
export type Validated = StandardSchemaV1.Result<unknown>

/** Called when a schema check is skipped because it turned out to be asynchronous or nondeterministic. */
export type OnSkip = (reason: string) => void

/**
 * Runs a user-defined schema check. Returns undefined, identically on all replicas, if the check is
 * asynchronous or trips the determinism guard.
 */
export function attempt<Result>(
  check: () => Result | PromiseLike<Result>,
  onSkip: OnSkip,
): Result | undefined {
  const { result, violation } = guard.tolerate(check)
  if (isThenable(result)) {
    ignore(result)
    onSkip("is asynchronous")
  } else if (violation === undefined) return result
  else onSkip(`calls ${violation.call}`)
  return undefined
}
