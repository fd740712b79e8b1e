import type { ClockReading } from "@lockstep/replication"

/** Returns a clock reading whose wall clock is `aheadMs` ahead of its monotonic clock. */
export function at(nowMs: number, aheadMs = 0): ClockReading {
  return { monotonicMs: nowMs, wallMs: nowMs + aheadMs }
}
