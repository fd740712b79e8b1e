import type { StandardSchemaV1 } from "@standard-schema/spec"
import { guard } from "../guard.ts"
import { ignore, isThenable } from "../promise.ts"

/**
 * A replica's check of one argument. Callers send the output of their own schema, so a validator checks the
 * output side of the owner's schema and never runs a transform.
 */
export interface Validator {
  readonly validate: (value: unknown) => Validated
  /** The parts of the schema that only callers can run, such as `a transform at .price`. */
  readonly gaps: ReadonlyArray<string>
}

/** The accepted value with its defaults, or the reasons to refuse it. */
export type Validated = StandardSchemaV1.Result<unknown>

/** Called when a check turns out to be asynchronous or nondeterministic, and is skipped. */
export type OnSkip = (reason: string) => void

/** Runs a user's check. Returns undefined, alike on all replicas, if it waits or trips the determinism guard. */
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
