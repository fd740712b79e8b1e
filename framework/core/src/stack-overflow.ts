const { isNativeError } = process.getBuiltinModule("node:util").types

/** The engine reports an overflow inside its compiler of regular expressions as a SyntaxError. */
const MESSAGE = /^(?:Invalid regular expression: .*: )?(?:Maximum call stack size exceeded|Stack overflow)$/s
const CAUSES_MAX = 8

/**
 * Whether the error is the engine's stack overflow, or has it as a cause. The engine gives that error no mark except
 * its message. An ActorError is never an overflow, whatever its code. This test runs no user code.
 */
export function isStackOverflow(error: unknown): boolean {
  let at = error
  for (let depth = 0; depth < CAUSES_MAX && isNativeError(at) && !Object.hasOwn(at, "_tag"); depth++) {
    const message = ownValueOf(at, "message")
    if (typeof message === "string" && MESSAGE.test(message)) return true
    at = ownValueOf(at, "cause")
  }
  return false
}

function ownValueOf(error: object, name: string): unknown {
  return Object.getOwnPropertyDescriptor(error, name)?.value
}
