const { isNativeError } = process.getBuiltinModule("node:util").types

/** The engine reports an overflow inside its compiler of regular expressions as a SyntaxError. */
const MESSAGE = /^(?:Invalid regular expression: .*: )?(?:Maximum call stack size exceeded|Stack overflow)$/s
/** A `using` declaration whose disposal fails throws a SuppressedError, which has the last two. */
const LINKS = ["cause", "error", "suppressed"]

/**
 * Whether the error is the engine's stack overflow, has it as a cause, or has suppressed it. The engine gives that error
 * no mark except its message. An ActorError is never an overflow, whatever its code. This test runs no user code.
 */
export function isStackOverflow(error: unknown): boolean {
  // Each frame may add an error, so the depth differs between replicas, and must have no limit.
  const errors = new Set([error])
  for (const one of errors) {
    if (!isNativeError(one) || Object.hasOwn(one, "_tag")) continue
    const message = ownValueOf(one, "message")
    if (typeof message === "string" && MESSAGE.test(message)) return true
    for (const link of LINKS) errors.add(ownValueOf(one, link))
  }
  return false
}

/**
 * Overflows the stack if it is nearly full. Call this before reporting a failure of foreign code to user code. A schema
 * library catches an overflow, and returns an issue or a promise in its place.
 */
export function requireFreeStack(): void {
  Reflect.apply(Function.prototype, undefined, (filler ??= Array.from({ length: FREE_STACK_WORDS }, () => 0)))
}

/** An eighth of Node's stack. The engine needs 40 kB to compile a function. */
const FREE_STACK_WORDS = 16 * 1024
let filler: ReadonlyArray<number> | undefined

function ownValueOf(error: object, name: string): unknown {
  return Object.getOwnPropertyDescriptor(error, name)?.value
}
