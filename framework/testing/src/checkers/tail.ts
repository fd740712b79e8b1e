/** Number of calls that each caller must complete after the last fault. */
export const CALLS_AFTER_HEALING = 5

/**
 * The number of calls that one caller completed after the last fault (`answered`), and the number required
 * (`wanted`).
 */
export interface CallsAfterHealing {
  readonly caller: string
  readonly answered: number
  readonly wanted: number
}

/**
 * Liveness check: each caller must complete the required number of calls after the last fault. Without it, a
 * run in which nothing returns would pass all safety checks. Returns one message per caller that fell short.
 *
 * @example
 * ```ts
 * import { checkTail } from "lockstep/testing"
 *
 * console.log(checkTail([{ caller: "c0", answered: 5, wanted: 5 }])) // []
 * ```
 */
export function checkTail(callers: ReadonlyArray<CallsAfterHealing>): ReadonlyArray<string> {
  return callers
    .filter(({ answered, wanted }) => answered < wanted)
    .map(
      ({ caller, answered, wanted }) =>
        `caller ${caller} completed only ${answered} of ${wanted} calls after the last fault`,
    )
}
