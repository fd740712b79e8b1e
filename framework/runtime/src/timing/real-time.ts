import timers from "node:timers"
import { withoutFakeClock } from "@lockstep/actor"

/** Timers and a monotonic clock that a test's fake timers neither stop nor advance. */
export const realTime = withoutFakeClock(() => ({
  setTimeout: setTimeout.bind(globalThis),
  clearTimeout: clearTimeout.bind(globalThis),
  // A browser-like test environment lacks the global, and Vitest 4 hides the original of the module.
  setImmediate: globalThis.setImmediate ?? timers.setImmediate,
  queueMicrotask: queueMicrotask.bind(globalThis),
  performance,
}))

/** `setTimeout` fires at once for a longer delay. */
export const TIMER_MS_MAX = 2 ** 31 - 1
