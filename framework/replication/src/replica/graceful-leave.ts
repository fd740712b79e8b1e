import type { ReplicaStatus } from "../protocol/status.ts"

/** Maximum time that a stopping replica waits for its peers to take over, once it has no work left to drain. */
export const SHUTDOWN_HANDOVER_WAIT_MS_MAX = 2000
const BACKUP_LEAVE_WAIT_MS_MAX = 300

export type HandoverStatus = Partial<Pick<ReplicaStatus, "term" | "mayLeave" | "build" | "applied">>

/** Decides how long a replica that is shutting down keeps running, so that the others can take over first. */
export class ShutdownHandoverTimer {
  /** Deadline for finishing the commands in progress, and for reading the log's backlog. */
  readonly #untilMs: number
  /**
   * The time at which the replica started waiting for its peers to take over. While the replica is still
   * finishing commands, or reading the entries before its handover, this time moves forward to the present.
   */
  #sinceMs: number
  #applied: number | undefined

  /**
   * Starts the shutdown timer at `nowMs`. Commands that are already in progress may run for up to `drainMs`
   * more milliseconds.
   */
  constructor(nowMs: number, drainMs: number) {
    this.#sinceMs = nowMs
    this.#untilMs = nowMs + drainMs
  }

  /** Whether the shutdown should still wait, because peers or callers depend on this replica. */
  isNeeded({ term, mayLeave, build, applied }: HandoverStatus, nowMs: number): boolean {
    // A build hands over through the log, where its entries may wait behind a backlog.
    if (build !== undefined && applied !== this.#applied && nowMs < this.#untilMs) this.#sinceMs = nowMs
    this.#applied = applied
    if (term === undefined) return mayLeave === false && nowMs - this.#sinceMs < SHUTDOWN_HANDOVER_WAIT_MS_MAX
    if (term.executing > 0 && nowMs < this.#untilMs) {
      this.#sinceMs = nowMs
      return true
    }
    return (
      !term.mayLeave &&
      nowMs - this.#sinceMs < (term.isPrimary ? SHUTDOWN_HANDOVER_WAIT_MS_MAX : BACKUP_LEAVE_WAIT_MS_MAX)
    )
  }
}
