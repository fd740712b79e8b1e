import type { ReplicaStatus } from "../protocol/status.ts"

/** So long a replica that is to end waits, at most, until another one is the primary, or nobody counts on it; milliseconds. */
export const LEAD_MS = 2000
const FOLLOW_MS = 300

/** The end of a replica that is told to end: others go on without it first, where they can. */
export class Leave {
  /** Until when it may execute what it has begun. */
  readonly #untilMs: number
  /** Since when only others are waited for. */
  #sinceMs: number

  /** `drainMs`: how long commands that it executes may take yet. */
  constructor(nowMs: number, drainMs: number) {
    this.#sinceMs = nowMs
    this.#untilMs = nowMs + drainMs
  }

  /** Whether others, or callers, may still wait for this replica. */
  isNeeded({ term, mayLeave }: Pick<ReplicaStatus, "term" | "mayLeave">, nowMs: number): boolean {
    if (term === undefined) return mayLeave === false && nowMs - this.#sinceMs < LEAD_MS
    if (term.executing > 0 && nowMs < this.#untilMs) {
      this.#sinceMs = nowMs
      return true
    }
    return !term.mayLeave && nowMs - this.#sinceMs < (term.isPrimary ? LEAD_MS : FOLLOW_MS)
  }
}
