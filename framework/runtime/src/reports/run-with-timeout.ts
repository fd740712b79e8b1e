import { runInNewContext } from "node:vm"

/** The time for which the watchdog's thread requests no check. That thread counts it down. */
export const watchdogPauseMs: Int32Array = new Int32Array(new SharedArrayBuffer(4))

/**
 * Interrupts `work` with ERR_SCRIPT_EXECUTION_TIMEOUT. The watchdog pauses meanwhile, because an interruption during
 * one of its checks would end only that check, and `work` would go on for ever.
 */
export function runWithTimeout<Result>(work: () => Result, timeoutMs: number): Result {
  Atomics.store(watchdogPauseMs, 0, 3 * timeoutMs)
  try {
    return runInNewContext("work()", { work }, { timeout: timeoutMs })
  } finally {
    Atomics.store(watchdogPauseMs, 0, 0)
  }
}
