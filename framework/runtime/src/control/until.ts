import { setTimeout as sleep } from "node:timers/promises"

export interface UntilOptions<Value> {
  readonly timeoutMs: number
  /** Pause between two reads. Default: 5 ms. */
  readonly intervalMs?: number
  /** Default: the value is neither undefined nor false. */
  readonly isDone?: (value: Value) => boolean
  /** If false, a pause does not keep the process alive. Default: true. */
  readonly ref?: boolean
}

/**
 * Calls `read` until its value is done or the time is up, and returns the last value. The first read happens at
 * once, even if `timeoutMs` is 0. A read that has begun is always awaited.
 */
export async function until<Value>(
  read: () => Value | Promise<Value>,
  { timeoutMs, intervalMs = 5, isDone = isPresent, ref = true }: UntilOptions<Value>,
): Promise<Value> {
  for (const deadlineMs = performance.now() + timeoutMs; ; await sleep(intervalMs, undefined, { ref })) {
    const value = await read()
    if (isDone(value) || !(performance.now() < deadlineMs)) return value
  }
}

function isPresent(value: unknown): boolean {
  return value !== undefined && value !== false
}
