import { runInNewContext } from "node:vm"

/** The watchdog's thread counts this time down, and requests no check until it has run out. */
export const watchdogPauseMs: Int32Array = new Int32Array(new SharedArrayBuffer(4))

/**
 * Runs `work`, and throws ERR_SCRIPT_EXECUTION_TIMEOUT if it takes longer than `timeoutMs`. The watchdog pauses
 * meanwhile, because a timeout during one of its checks would end only that check, and `work` would go on for ever.
 */
export function runWithTimeout<Result>(work: () => Result, timeoutMs: number): Result {
  // The pause outlasts a late timeout. It is finite, so that the watchdog still acts if the timeout is lost.
  Atomics.store(watchdogPauseMs, 0, 3 * timeoutMs)
  try {
    return runInNewContext("work()", { work }, { timeout: timeoutMs })
  } finally {
    Atomics.store(watchdogPauseMs, 0, 0)
  }
}
