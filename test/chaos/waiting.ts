import { setTimeout as sleep } from "node:timers/promises"

/** An error that waiting cannot fix. `within` rethrows it immediately. */
export class Fatal extends Error {}

/** The default polling interval. */
const EVERY_MS = 100

/**
 * Polls `attempt` until it returns a value. Its errors are ignored, except that the timeout message includes
 * the last one.
 */
export async function within<Value>(
  what: string,
  attempt: () => Promise<Value | undefined>,
  { timeMsMax, everyMs = EVERY_MS }: { readonly timeMsMax: number; readonly everyMs?: number },
): Promise<Value> {
  const deadline = performance.now() + timeMsMax
  let reason = ""
  while (performance.now() < deadline) {
    try {
      const value = await attempt()
      if (value !== undefined) return value
      reason = ""
    } catch (cause) {
      if (cause instanceof Fatal) throw cause
      reason = cause instanceof Error ? `: ${cause.message}` : `: ${String(cause)}`
    }
    await sleep(everyMs)
  }
  throw new Error(`Timed out after ${timeMsMax / 1000} s waiting until ${what}${reason}`)
}
