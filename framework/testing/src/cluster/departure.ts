import { Leave } from "@lockstep/replication"
import type { SimulatedReplica } from "./replica.ts"
import type { Schedule } from "../simulator/schedule.ts"

/** Interval between `Leave` inputs. Production uses 5 ms. */
const SAY_AGAIN_MS = 20

/** Time that a stopping replica allows for running commands to finish. */
export const DRAIN_MS = 1000

/**
 * Stops a replica gracefully. As in production, the replica announces that it is leaving until the group can
 * do without it. It is killed after `killAfterMs` at the latest.
 */
export function depart(
  replica: SimulatedReplica,
  options: { readonly schedule: Schedule; readonly patienceMs: number; readonly ended: () => void },
): void {
  const { schedule, patienceMs, ended } = options
  const sinceMs = schedule.nowMs
  const leave = new Leave(sinceMs, DRAIN_MS)
  const say = (): void => {
    // another fault has already killed the replica
    if (replica.protocol === undefined) return ended()
    const { nowMs } = schedule
    const isOver = nowMs - sinceMs >= patienceMs
    if (replica.isUp && (isOver || !leave.isNeeded(replica.protocol.status, nowMs))) {
      replica.crash()
      return ended()
    }
    if (replica.isUp) replica.request({ _tag: "Leave" })
    schedule.after(SAY_AGAIN_MS, `${replica.replica} leaves`, say)
  }
  say()
}
