import { setTimeout as sleep } from "node:timers/promises"
import { Leave, type ReplicaStatus } from "@lockstep/replication"

/** Interval at which a draining replica checks whether it can stop. */
const LOOK_AGAIN_MS = 5

/**
 * Repeatedly announces that this replica is shutting down. Resolves when its peers have taken over, or cannot
 * do so.
 */
export async function departure(replicaHost: {
  /** Returns the replica's status, or an empty object if no peer needs to be waited for. */
  readonly status: () => Pick<ReplicaStatus, "term" | "mayLeave">
  readonly leave: () => void
  /** Time allowed for running commands to finish. */
  readonly drainMs: number
}): Promise<void> {
  const leave = new Leave(performance.now(), replicaHost.drainMs)
  while (leave.isNeeded(replicaHost.status(), performance.now())) {
    replicaHost.leave()
    await sleep(LOOK_AGAIN_MS)
  }
}
