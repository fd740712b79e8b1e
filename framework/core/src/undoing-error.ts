const { isNativeError } = process.getBuiltinModule("node:util").types
const REASON = Symbol.for("lockstep/undoing-error")

/**
 * Returns a TypeError for user code. Unless that catches it, the call is undone whatever `onError` says, because the
 * method has probably made half of a change. Its caller then gets the reason.
 */
export function undoingError(reason: string): TypeError {
  return Object.defineProperty(new TypeError(reason), REASON, { value: reason })
}

/** Returns undefined unless the error comes from {@link undoingError}. Runs no user code. */
export function undoingReasonOf(error: unknown): string | undefined {
  return isNativeError(error) ? Object.getOwnPropertyDescriptor(error, REASON)?.value : undefined
}
