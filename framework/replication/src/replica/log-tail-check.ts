/**
 * How long a replica waits, after connecting to the log, for the server to redeliver the last entry that it
 * executed. After this time the replica reconnects.
 */
const REDELIVERY_TIMEOUT_MS = 2000
/**
 * Number of consecutive connections to the log that must show missing entries before the entries count as
 * lost. One is not enough, because a server's stream info may be stale.
 */
export const LOG_LOSS_CONFIRMATIONS_REQUIRED = 3

/**
 * Detects that the log has lost its most recent entries. After each connection to the log, the replica
 * expects the server to redeliver the last entry that the replica executed. If that entry does not arrive,
 * the replica reconnects.
 *
 * The entry counts as lost only if the server reports, on several connections in a row, that the log ends
 * before that entry. An unreachable or unresponsive log is not treated as a loss.
 */
export class LogTailLossDetector {
  #sinceMs: number | undefined
  /**
   * Whether the server reported, at the latest connection, that the log ends before the last entry that this
   * replica executed.
   */
  #endsTooEarly = false
  /**
   * Number of consecutive connections on which the last executed entry appeared to be lost. On each of these
   * connections, the server reported a log that ends before that entry, and did not redeliver the entry.
   */
  #missed = 0
  /**
   * Tracks a recurring gap in the delivered entries. `after` is the position before the gap, and
   * `attachments` counts the consecutive connections that showed it.
   */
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
   * Handles a gap in the delivered entries after position `applied`. At first, returns `"reattach"` to make
   * the replica reconnect. Reconnecting reveals whether the missing entries were merely truncated from the
   * start of the log. Returns `"lost"` if the same gap appears on several connections in a row.
   */
  skipped(applied: number): "reattach" | "lost" {
    const attachments = this.#gap.after === applied ? this.#gap.attachments + 1 : 1
    this.#gap = { attachments, after: applied }
    return attachments < LOG_LOSS_CONFIRMATIONS_REQUIRED ? "reattach" : "lost"
  }

  tick(nowMs: number): "wait" | "reattach" | "lost" {
    if (this.#sinceMs === undefined || nowMs - this.#sinceMs < REDELIVERY_TIMEOUT_MS) return "wait"
    this.#missed = this.#endsTooEarly ? this.#missed + 1 : 0
    if (this.#missed >= LOG_LOSS_CONFIRMATIONS_REQUIRED) return "lost"
    this.#sinceMs = nowMs
    this.#endsTooEarly = false
    return "reattach"
  }
}
