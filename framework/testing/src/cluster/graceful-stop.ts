import { type HandoverStatus, ShutdownHandoverTimer } from "@lockstep/replication"
import type { SimulatedReplica } from "./replica.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/**
 * Interval at which the simulator repeats its request that a stopping replica leave the group. The request is
 * the protocol's `Leave` input. Production repeats the request every 5 ms.
 */
const LEAVE_RESEND_MS = 20

/** Time that a stopping replica allows for running commands to finish. */
export const DRAIN_TIMEOUT_MS = 1000

/**
 * Stops a replica gracefully. As in production, the replica keeps announcing its departure until the group
 * can continue without the replica. If that takes longer than `killAfterMs`, the replica is killed.
 */
export function stopGracefully(
  replica: SimulatedReplica,
  options: {
    readonly schedule: EventSchedule
    readonly drainMs?: number
    readonly killAfterMs: number
    readonly onStopped: (last: HandoverStatus) => void
  },
): void {
  const { schedule, drainMs = DRAIN_TIMEOUT_MS, killAfterMs, onStopped } = options
  const sinceMs = schedule.nowMs
  const leave = new ShutdownHandoverTimer(sinceMs, drainMs)
  const poll = (): void => {
    // another fault has already killed the replica
    if (replica.protocol === undefined) return onStopped({})
    const { status } = replica.protocol
    const { nowMs } = schedule
    const isOver = nowMs - sinceMs >= killAfterMs
    if (replica.isUp && (isOver || !leave.isNeeded(status, nowMs))) {
      if (isOver) replica.crash()
      else replica.stop()
      return onStopped(status)
    }
    if (replica.isUp) replica.request({ _tag: "Leave" })
    schedule.after(LEAVE_RESEND_MS, `${replica.replica} leaves`, poll)
  }
  poll()
}
