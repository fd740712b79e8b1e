import type { StandardSchemaV1 } from "@standard-schema/spec"
import { determinismGuard } from "../guard.ts"
import { ignoreRejection, isThenable } from "../promise.ts"

/**
 * Validates one argument of a call at a replica. The client has already run its schema, including any
 * transforms, and has sent the result. The validator therefore checks the value against the schema's output
 * type, and never runs a transform.
 */
export interface ArgumentValidator {
  readonly validate: (value: unknown) => ValidationResult
  /** Descriptions of the schema parts that only clients can run, such as `a transform at .price`. */
  readonly gaps: ReadonlyArray<string>
}

/** The accepted value with defaults applied, or the validation issues. */
export type ValidationResult = StandardSchemaV1.Result<unknown>

/** Called when a schema check is skipped because it turned out to be asynchronous or nondeterministic. */
export type SchemaCheckSkippedCallback = (reason: string) => void

/**
 * Runs a user-defined check from an argument schema, and returns the check's result. If the check is
 * asynchronous or calls a nondeterministic API such as `crypto.randomUUID`, calls `onSkip` and returns undefined
 * instead. All replicas skip the same checks.
 */
export function runCustomSchemaCheck<Result>(
  check: () => Result | PromiseLike<Result>,
  onSkip: SchemaCheckSkippedCallback,
): Result | undefined {
  const { result, violation } = determinismGuard.tolerate(check)
  if (isThenable(result)) {
    ignoreRejection(result)
    onSkip("is asynchronous")
  } else if (violation === undefined) return result
  else onSkip(`calls ${violation.call}`)
  return undefined
}
