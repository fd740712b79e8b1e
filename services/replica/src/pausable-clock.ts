const TICK_MS = 10
/** The most that the clock advances between two ticks. Timers on Windows may be 16 ms late. */
const STEP_MS_MAX = 30

/**
 * Makes `performance.now()` stand still while the event loop does, as it does at a breakpoint. Leases and
 * failure detectors read this clock. The change is safe only if all replicas of a group run in this process.
 */
export function skipPausesInMonotonicClock(): void {
  const realNow = performance.now.bind(performance)
  let tickRealMs = realNow()
  let tickMs = tickRealMs
  const timeAt = (realMs: number): number => tickMs + Math.min(realMs - tickRealMs, STEP_MS_MAX)
  setInterval(() => {
    const realMs = realNow()
    tickMs = timeAt(realMs)
    tickRealMs = realMs
  }, TICK_MS).unref()
  performance.now = () => timeAt(realNow())
}
