/** How long to wait after attaching for the last executed entry to be redelivered, before reattaching. */
export const REDELIVERY_TIMEOUT_MS = 2000
/**
 * Consecutive attachments that must show missing entries before they count as lost, because stream info may
 * be stale.
 */
export const LOST_TAIL_ATTACHMENTS = 3

/**
 * Detects a log that has lost its tail. After each attachment, the last executed entry must be redelivered;
 * otherwise the replica reattaches. The entry counts as lost only if several attachments in a row report that
 * the log ends before it. An unreachable or silent log proves no loss.
 */
export class LogTailCheck {
  #sinceMs: number | undefined
  /** The last attachment reported that the log ends before the entry. */
  #endsTooEarly = false
  /** Consecutive attachments that reported a short log and did not redeliver the entry. */
  #missed = 0
  /** Consecutive attachments that skipped entries, and the last executed position at that time. */
  #gap = { attachments: 0, after: -1 }

  /** Whether the last executed entry has yet to be redelivered. */
  get isAwaited(): boolean {
    return this.#sinceMs !== undefined
  }

  attached(log: { readonly lastSeq: number }, applied: number, nowMs: number): void {
    if (applied === 0) return
    this.#sinceMs = nowMs
    this.#endsTooEarly = log.lastSeq < applied
  }

  arrived(): void {
    this.#sinceMs = undefined
    this.#missed = 0
  }

  /** Resets the counters before switching servers, so that each server is checked separately. */
  forget(): void {
    this.#missed = 0
    this.#gap = { attachments: 0, after: -1 }
  }

  /**
   * Handles a gap after position `applied`. A consumer overtaken by truncation skips ahead silently, and
   * reattaching reveals that. Returns `"lost"` if the log repeatedly claims to hold entries that it does not
   * deliver.
   */
  skipped(applied: number): "reattach" | "lost" {
    const attachments = this.#gap.after === applied ? this.#gap.attachments + 1 : 1
    this.#gap = { attachments, after: applied }
    return attachments < LOST_TAIL_ATTACHMENTS ? "reattach" : "lost"
  }

  tick(nowMs: number): "wait" | "reattach" | "lost" {
    if (this.#sinceMs === undefined || nowMs - this.#sinceMs < REDELIVERY_TIMEOUT_MS) return "wait"
    this.#missed = this.#endsTooEarly ? this.#missed + 1 : 0
    if (this.#missed >= LOST_TAIL_ATTACHMENTS) return "lost"
    this.#sinceMs = nowMs
    this.#endsTooEarly = false
    return "reattach"
  }
}
