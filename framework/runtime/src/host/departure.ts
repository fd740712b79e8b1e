import { setTimeout as sleep } from "node:timers/promises"
import { type HandoverStatus, ShutdownHandoverTimer } from "@lockstep/replication"

/** Interval at which a replica that is shutting down gracefully checks whether it can stop. */
const POLL_MS = 5
/**
 * Longest wait for the server to confirm that it sends no more requests. A server on a busy machine can take
 * far longer than a round trip, and only an unreachable server uses up the wait.
 */
const LAST_REQUESTS_WAIT_MS = 1000

/**
 * Repeatedly announces to the peers that this replica is shutting down. Resolves when the peers have taken
 * over this replica's duties, such as the primary role, or when they cannot take over.
 */
export async function announceShutdownToPeers(replicaHost: {
  /**
   * Returns the replica's status. Returns an empty object if the replica should shut down without waiting for
   * its peers to take over.
   */
  readonly status: () => HandoverStatus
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

/**
 * Waits until the replica has received the last requests that its server sent, so that it can redirect them. A
 * caller could not tell whether a dropped request was executed, and might wait until the replica is back.
 */
export async function finishRequests(drained: Promise<void> | undefined): Promise<void> {
  const timeout = Promise.withResolvers<void>()
  const timer = setTimeout(timeout.resolve, LAST_REQUESTS_WAIT_MS)
  await Promise.race([drained, timeout.promise])
  clearTimeout(timer)
}
