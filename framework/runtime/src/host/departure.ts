import { setTimeout as sleep } from "node:timers/promises"
import { Leave, type ReplicaStatus } from "@lockstep/replication"

/** So often a replica that is to end looks whether it may, milliseconds. */
const LOOK_AGAIN_MS = 5

/** Tells the others that this replica is to end, until they go on without it, where they can. */
export async function departure(replicaHost: {
  /** Nothing of it where nobody counts on it. */
  readonly status: () => Pick<ReplicaStatus, "term" | "mayLeave">
  readonly leave: () => void
  /** How long commands that it executes may take yet, milliseconds. */
  readonly drainMs: number
}): Promise<void> {
  const leave = new Leave(performance.now(), replicaHost.drainMs)
  while (leave.isNeeded(replicaHost.status(), performance.now())) {
    replicaHost.leave()
    await sleep(LOOK_AGAIN_MS)
  }
}
