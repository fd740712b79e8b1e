/** Whether the value is a promise or another thenable. */
export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return (
    (typeof value === "object" || typeof value === "function") &&
    value !== null &&
    "then" in value &&
    typeof value.then === "function"
  )
}

/**
 * Marks a promise that will never be awaited as handled, so that its rejection does not crash the process.
 */
export function ignoreRejection(promise: PromiseLike<unknown>): void {
  if (promise instanceof Promise) void promise.catch(() => undefined)
}
