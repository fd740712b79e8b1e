import { setTimeout as sleep } from "node:timers/promises"

/** The number of concurrent callers, each with its own key. */
const CALLERS = 4
/** How long calls run before and after the fault. */
const BEFORE_MS = 200
const AFTER_MS = 1000

/** The effect of a fault on callers. */
export interface Gap {
  /** The longest time without a successful call. */
  readonly longestMs: number
  /** Calls that failed, with an unknown outcome. */
  readonly failed: number
}

/** Injects a fault under a closed-loop load. Resolves when calls succeed again. */
export async function gapOf(
  call: (caller: number) => Promise<unknown>,
  strike: () => Promise<unknown>,
): Promise<Gap> {
  let [answeredAtMs, longestMs, failed] = [performance.now(), 0, 0]
  const over = new AbortController()
  const caller = async (_: unknown, index: number): Promise<void> => {
    while (!over.signal.aborted)
      try {
        await call(index)
        const nowMs = performance.now()
        longestMs = Math.max(longestMs, nowMs - answeredAtMs)
        answeredAtMs = nowMs
      } catch {
        failed++
        await sleep(1)
      }
  }
  const callers = Array.from({ length: CALLERS }, caller)
  await sleep(BEFORE_MS)
  longestMs = 0
  await strike()
  const untilMs = performance.now() + AFTER_MS
  // Waits for a gap that is still open.
  while (performance.now() < untilMs || performance.now() - answeredAtMs > AFTER_MS / 2) await sleep(10)
  over.abort()
  await Promise.all(callers)
  return { longestMs, failed }
}
