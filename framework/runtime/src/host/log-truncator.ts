import type { GroupName, Partition } from "@lockstep/core"
import { type Connection, readLogSize, truncateLog } from "@lockstep/nats"
import { automaticTruncationPositionOf, needsTruncation } from "./truncation-policy.ts"

/**
 * Automatic truncation pauses this long after a failure, because this NATS user may not have permission to
 * purge.
 */
const FAILURE_PAUSE_MS = 60_000

/**
 * Deletes old log entries once f+1 replicas have persisted a checkpoint that covers them. If `marginEntries`
 * is set, the log is truncated after every such checkpoint, and the last `marginEntries` entries before the
 * checkpoint are kept. Otherwise the log is truncated only when it is at least half full.
 */
export class LogTruncator {
  readonly #connection: Connection
  readonly #log: { readonly group: GroupName; readonly partition: Partition }
  readonly #marginEntries: number | undefined
  readonly #onFailed: (error: string) => void
  #pausedUntilMs = 0

  constructor(
    connection: Connection,
    log: { readonly group: GroupName; readonly partition: Partition },
    marginEntries: number | undefined,
    onFailed: (error: string) => void,
  ) {
    this.#connection = connection
    this.#log = log
    this.#marginEntries = marginEntries
    this.#onFailed = onFailed
  }

  /** Truncates the log, given that no replica needs the entries below `seq`. */
  async truncateBelow(seq: number, isAllowed: () => Promise<boolean>): Promise<void> {
    try {
      const below =
        this.#marginEntries === undefined ? await this.#automaticCutoff(seq) : seq - this.#marginEntries
      if (below > 0 && (await isAllowed())) await truncateLog(this.#connection, this.#log, below)
    } catch (cause) {
      this.#pausedUntilMs = performance.now() + FAILURE_PAUSE_MS
      // Report failures only if truncation was configured. Otherwise `LogWatch` warns when the log fills up.
      if (this.#marginEntries !== undefined)
        this.#onFailed(cause instanceof Error ? cause.message : String(cause))
    }
  }

  async #automaticCutoff(seq: number): Promise<number> {
    if (performance.now() < this.#pausedUntilMs) return 0
    const size = await readLogSize(this.#connection, this.#log)
    return needsTruncation(size) ? automaticTruncationPositionOf(seq, size.firstSeq) : 0
  }
}
