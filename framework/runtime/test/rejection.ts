/** Returns the promise's rejection, which must be an error whose message exposes no internals. */
export async function rejection(promise: Promise<unknown>): Promise<Error> {
  const cause: unknown = await promise.then(
    (value) => `nothing was thrown, and ${JSON.stringify(value)} returned`,
    (error: unknown) => error,
  )
  if (!(cause instanceof Error)) throw new TypeError(`an error was expected: ${String(cause)}`)
  if (JARGON.test(cause.message)) throw new TypeError(`this is no message for a caller: ${cause.message}`)
  return cause
}

/** Matches names from underlying libraries, and stack traces. */
const JARGON =
  /\$JS|JetStream|nats-io|ClosedConnection|\bEffect\b|Schema(Error|Issue)|Cause|Fiber|node_modules|\n\s*at |\.[jt]s:\d/
