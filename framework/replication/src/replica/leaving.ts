import type { ReplicaStatus } from "../protocol/status.ts"

/** Maximum time that a stopping replica waits for a new primary, or until no peer depends on it. */
export const LEAD_MS = 2000
const FOLLOW_MS = 300

/** Decides how long a replica that is shutting down keeps running, so that the others can take over first. */
export class Leave {
  /** Deadline for finishing the commands in progress. */
  readonly #untilMs: number
  /** When the replica began to wait only for its peers. */
  #sinceMs: number

  /** `drainMs` is how long the commands in progress may still run. */
  constructor(nowMs: number, drainMs: number) {
    this.#sinceMs = nowMs
    this.#untilMs = nowMs + drainMs
  }

  /** Whether the shutdown should still wait, because peers or callers depend on this replica. */
  isNeeded({ term, mayLeave }: Pick<ReplicaStatus, "term" | "mayLeave">, nowMs: number): boolean {
    if (term === undefined) return mayLeave === false && nowMs - this.#sinceMs < LEAD_MS
    if (term.executing > 0 && nowMs < this.#untilMs) {
      this.#sinceMs = nowMs
      return true
    }
    return !term.mayLeave && nowMs - this.#sinceMs < (term.isPrimary ? LEAD_MS : FOLLOW_MS)
  }
}
