import type { TransactionalOutbox } from "@lockstep/replication"

/**
 * Returns the next time at which a test's clock must stop, so that runs see events in their true order: a run is due,
 * or a timer fires that it may wait for. Returns Infinity if there is none. Recurring timers and suspended runs are
 * due again and again, so they make no stops.
 */
export function nextStopMsOf({ runs, timers }: TransactionalOutbox): number {
  let stopMs = Infinity
  for (const { state, dueMs = Infinity } of runs.unordered())
    if (state === "running" || state === "compensating") stopMs = Math.min(stopMs, dueMs)
  for (const { dueMs, everyMs } of timers.unordered()) if (everyMs === 0) stopMs = Math.min(stopMs, dueMs)
  return Math.ceil(stopMs)
}
