import type { Entry } from "@lockstep/core"
import { WRITER_WAIT_MS_MAX, WRITER_WAIT_REASON } from "../../protocol/checkpoint.ts"

/** One step executes at most this many held entries, so that other inputs get their turns. */
const RELEASED_PER_STEP_MAX = 32

/**
 * The entries that the log has delivered, and that wait for the checkpoint's writer. Changed rows leave memory only
 * once they are written, and a few bytes of the log can change megabytes of them.
 */
export class HeldEntries {
  #entries: Array<Entry> = []
  /** The time from which no entry has been released. */
  #sinceMs = 0

  get count(): number {
    return this.#entries.length
  }

  /** Returns the reason for the operator, once the wait is longer than a working disk needs. */
  waitReasonAt(nowMs: number): string | undefined {
    return this.count > 0 && nowMs - this.#sinceMs > WRITER_WAIT_MS_MAX ? WRITER_WAIT_REASON : undefined
  }

  add(entries: ReadonlyArray<Entry>, nowMs: number): void {
    if (this.count === 0) this.#sinceMs = nowMs
    for (const entry of entries) this.#entries.push(entry)
  }

  /** Passes the first entries to `follow`, as long as `mayGoOn` allows. Drops all others if `follow` returns false. */
  release(nowMs: number, mayGoOn: () => boolean, follow: (entry: Entry) => boolean): void {
    let count = 0
    for (const entry of this.#entries) {
      if (count === RELEASED_PER_STEP_MAX || !mayGoOn()) break
      if (!follow(entry)) return this.clear()
      this.#sinceMs = nowMs
      count++
    }
    this.#entries.splice(0, count)
  }

  /** Drops the entries, which the log will deliver again. */
  clear(): void {
    this.#entries = []
  }
}
