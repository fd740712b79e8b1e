import { setTimeout as sleep } from "node:timers/promises"
import { ShutdownHandoverTimer, type ReplicaStatus } from "@lockstep/replication"

/** Interval at which a replica that is shutting down gracefully checks whether it can stop. */
const POLL_MS = 5

/**
 * Repeatedly announces to the peers that this replica is shutting down. Resolves when the peers have taken
 * over this replica's duties, such as the primary role, or when they cannot take over.
 */
export async function announceShutdownToPeers(replicaHost: {
  /**
   * Returns the replica's status. Returns an empty object if the replica should shut down without waiting for
   * its peers to take over.
   */
  readonly status: () => Pick<ReplicaStatus, "term" | "mayLeave">
  readonly leave: () => void
  /** Time allowed for running commands to finish. */
  readonly drainMs: number
}): Promise<void> {
  const leave = new ShutdownHandoverTimer(performance.now(), replicaHost.drainMs)
  while (leave.isNeeded(replicaHost.status(), performance.now())) {
    replicaHost.leave()
    await sleep(POLL_MS)
  }
}
