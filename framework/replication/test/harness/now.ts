import type { ClockReading } from "@lockstep/replication"

/** Both clocks say the same, but for how far that of the machine is ahead. */
export function at(nowMs: number, aheadMs = 0): ClockReading {
  return { monotonicMs: nowMs, wallMs: nowMs + aheadMs }
}
