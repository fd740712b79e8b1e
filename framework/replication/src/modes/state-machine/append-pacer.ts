import { FifoMap } from "@lockstep/core"

/** The least delay before an entry that the log has not acknowledged is sent again. */
export const APPEND_RETRY_MS = 1000
/** A report that the log is busy counts this long. A client that waits asks more often. */
const BUSY_MS = 4000
/** Even a busy log may have lost an entry, so a copy follows after this share of the deadline. */
const BUSY_RETRY_SHARE = 0.7
/** A client pauses between its entries if the log's queue takes more than this share of the deadline. */
const TARGET_SHARE = 0.4
/** The longest pause between two entries, in deadlines. */
const PAUSE_DEADLINES_MAX = 3
/** An acknowledgement this soon after a copy belongs to that copy, so the earlier ones were lost. */
const PROMPT_ACK_MS = 250
const TRACKED_MAX = 256

/**
 * Decides when a client appends. The log's cost follows its entries, and it stores every copy that is sent. So the
 * slower the log is, the fewer entries a client sends: first it batches more, then it keeps only one entry in flight,
 * and at last it pauses between entries, because one for each client is still too many.
 *
 * A log that is down stores nothing. The client then resends every second, so that calls resume soon after an election.
 */
export class AppendPacer {
  readonly #deadlineMs: number
  /** When the copies of each unacknowledged entry were sent. It stays in the log's queue after its calls time out. */
  readonly #sent = new FifoMap<{ readonly firstMs: number; lastMs: number }>()
  #delayMs = 0
  #ackedMs = Number.NEGATIVE_INFINITY
  /** When the entry that `#delayMs` measures was first sent. */
  #measuredMs = Number.NEGATIVE_INFINITY
  #heardMs = Number.NEGATIVE_INFINITY
  #busyMs = Number.NEGATIVE_INFINITY
  #pauseMs = 0

  constructor(deadlineMs: number) {
    this.#deadlineMs = Math.max(deadlineMs, 2 * APPEND_RETRY_MS)
  }

  /** The expected time between two entries of this client. */
  get intervalMs(): number {
    return this.#delayMs + this.#pauseMs
  }

  /** The delay before a new entry is first resent. */
  get retryMs(): number {
    return Math.max(APPEND_RETRY_MS, 2 * this.#delayMs)
  }

  /** Whether the client holds back its calls because of the log's queue. It must then keep asking for the log's state. */
  isPaused(nowMs: number): boolean {
    if (nowMs < this.#ackedMs + this.#pauseMs) return true
    if (!this.#isBusy(nowMs)) return false
    const sinceMs = Math.max(this.#ackedMs, nowMs - PAUSE_DEADLINES_MAX * this.#deadlineMs)
    return this.#sent.values().some(({ firstMs }) => firstMs >= sinceMs && nowMs - firstMs > APPEND_RETRY_MS)
  }

  /** Whether a new entry may follow the batches that are in flight. */
  admits(
    next: { readonly isFull: boolean },
    inFlight: ReadonlyArray<{ readonly isOrdered: boolean }>,
    nowMs: number,
  ): boolean {
    if (this.isPaused(nowMs)) return false
    const unordered = inFlight.filter(({ isOrdered }) => !isOrdered).length
    return this.#delayMs > APPEND_RETRY_MS ? unordered === 0 : next.isFull || unordered < 2
  }

  /** Whether an overdue entry probably waits in the log's queue, so that a copy would only lengthen that queue. */
  isQueued(token: number, nowMs: number): boolean {
    const sent = this.#sent.get(token)
    if (sent === undefined || !this.#isBusy(nowMs)) return false
    return nowMs - sent.lastMs < BUSY_RETRY_SHARE * this.#deadlineMs + 2 * this.#delayMs
  }

  #isBusy(nowMs: number): boolean {
    return nowMs - this.#busyMs < BUSY_MS
  }

  /** Records an entry or a copy of it, and returns the delay before the next copy. */
  sent(token: number, nowMs: number): number {
    const sent = this.#sent.get(token)
    if (sent !== undefined && this.#heardMs > sent.lastMs) {
      sent.lastMs = nowMs
      return Math.max(this.retryMs, 2 * (nowMs - sent.firstMs))
    }
    this.#sent.set(token, { firstMs: nowMs, lastMs: nowMs })
    if (this.#sent.size > TRACKED_MAX) this.#sent.shift()
    return sent === undefined ? this.retryMs : APPEND_RETRY_MS
  }

  /** The log has refused an entry, or may have lost it. */
  lost(token: number): void {
    this.#sent.delete(token)
  }

  reconnected(): void {
    this.#sent.clear()
  }

  /** The log has reported its state. */
  heard({ isLogBusy }: { readonly isLogBusy?: boolean }, nowMs: number): void {
    this.#heardMs = nowMs
    this.#busyMs = isLogBusy === true ? nowMs : Number.NEGATIVE_INFINITY
    if (isLogBusy !== true) this.#pauseMs = 0
  }

  /** The entry is in the log. */
  acknowledged(token: number, nowMs: number): void {
    const sent = this.#sent.get(token)
    if (sent === undefined) return
    this.#sent.delete(token)
    // The log's queue keeps its order, so an acknowledgement that a later entry's has overtaken was delayed elsewhere.
    if (sent.lastMs < this.#measuredMs) return
    this.#measuredMs = sent.firstMs
    this.#ackedMs = this.#heardMs = nowMs
    this.#delayMs = nowMs - (nowMs - sent.lastMs < PROMPT_ACK_MS ? sent.lastMs : sent.firstMs)
    // The client's interval grows or shrinks with the ratio of the delay to its target.
    const ratio = this.#delayMs / (TARGET_SHARE * this.#deadlineMs)
    const intervalMs = this.intervalMs * Math.min(ratio, Math.sqrt(ratio))
    const pauseMs = Math.min(intervalMs - this.#delayMs, PAUSE_DEADLINES_MAX * this.#deadlineMs)
    this.#pauseMs = this.#isBusy(nowMs) ? Math.max(0, pauseMs) : 0
  }
}
