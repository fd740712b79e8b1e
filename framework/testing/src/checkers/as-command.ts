import { type Ambient, CommandContext, guardProcess, runUserCode, UserCodeFailure } from "@lockstep/actor"

/** Calls `code` under the determinism guard, with the clock and randomness of a live context. Rethrows its error. */
export function runAsCommand<Result>(context: CommandContext, code: () => Result): Result {
  return runGuarded(CommandContext.ambientOf(context), code)
}

/**
 * Calls `code` in the time zone and locale of commands. Returns undefined if it reads the clock or `Math.random`, or
 * reports another read.
 */
export function unlessAmbient<Result>(code: (reportRead: () => void) => Result): Result | undefined {
  let reads = 0
  const read = (): number => 1 / (++reads + 1)
  const result = runGuarded({ now: read, random: read }, () => code(read))
  return reads === 0 ? result : undefined
}

/** Calls `code` under the determinism guard. Rethrows its error. */
export function runGuarded<Result>(ambient: Ambient | undefined, code: () => Result): Result {
  guardProcess()
  const names = { kind: "command", type: "", key: undefined, member: undefined } as const
  const rules = { guardsTemporal: true, comparesErrorCodes: true, checksRangeLimit: true }
  const result = runUserCode({ ...names, isDeterministic: true, ambient, rules }, code)
  if (UserCodeFailure.is(result)) throw result.violation ?? result.error
  return result
}
