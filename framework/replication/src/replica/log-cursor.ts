import { type Digest, type Entry, extendChain, genesisChain } from "@lockstep/core"
import type { HaltReport } from "../protocol/halt.ts"
import type { LogAttached } from "../protocol/log.ts"
import type { ReplicaOptions } from "../protocol/mode.ts"
import { LogTailCheck } from "./log-tail-check.ts"

/** The result of checking a delivered entry against the replica's log cursor. */
export type EntryCheckResult =
  /** The next entry. It was added to the chain, and must be executed. */
  | "next"
  /** The last entry, redelivered unchanged. */
  | "again"
  /** Entries were skipped: reattach to learn which positions the log holds. */
  | "reattach"
  | LogViolation

/** A violation of the log's guarantees: entries that are missing, reordered or changed. */
export interface LogViolation {
  readonly reason: HaltReport["reason"]
  readonly detail: string
  /**
   * For a gap, the first position after it, if that entry predates this replica's first attachment. Peers may
   * have a checkpoint that covers the gap.
   */
  readonly goesOnAt?: number
}

/** The state of a `LogCursor`: enough to resume reading from that position. */
export interface LogCursorPosition {
  readonly seq: number
  readonly chain: Digest
  readonly chainBefore: Digest
  /** Replicated time at this position, derived from the log's timestamps. */
  readonly timeNs: bigint
}

/**
 * A replica's position in the log, and the hash chain up to it. Advances only on entries that continue that
 * chain.
 */
export class LogCursor {
  #seq = 0
  #chain: Digest
  /** The chain before the last entry, to verify that entry when it is redelivered. */
  #chainBefore: Digest
  #timeNs = 0n
  readonly #tail = new LogTailCheck()
  /** The end of the log at the latest attachment. `#firstEnd` is its end at the first. */
  #lastSeq = 0
  #firstEnd = 0
  /** The log has violated its guarantees, and has not been seen intact since. */
  #isSuspect = false
  /** The position and chain that an earlier incarnation reached. The log must reproduce them. */
  readonly #before: ReplicaOptions["before"]
  readonly #tailBefore = new LogTailCheck()

  constructor({ logId, before }: Pick<ReplicaOptions, "logId" | "before">) {
    this.#chain = this.#chainBefore = genesisChain(logId)
    this.#before = before
  }

  /** The last position read; 0 before the first. */
  get seq(): number {
    return this.#seq
  }

  get chain(): Digest {
    return this.#chain
  }

  /** Replicated time. It never decreases, even if the log's timestamps do. */
  get timeNs(): bigint {
    return this.#timeNs
  }

  /** The cursor's state, for a checkpoint header. */
  get position(): LogCursorPosition {
    return {
      seq: this.#seq,
      chain: this.#chain,
      chainBefore: this.#chainBefore,
      timeNs: this.#timeNs,
    }
  }

  /** Moves the cursor to a checkpoint's position. */
  restore({ seq, chain, chainBefore, timeNs }: LogCursorPosition): void {
    this.#seq = seq
    this.#chain = chain
    this.#chainBefore = chainBefore
    this.#timeNs = timeNs
  }

  attached(log: Pick<LogAttached, "lastSeq">, nowMs: number): void {
    this.#lastSeq = log.lastSeq
    if (this.#firstEnd === 0) this.#firstEnd = log.lastSeq
    this.#tail.attached(log, this.#seq, nowMs)
    if (this.#before === undefined || this.#before.seq <= this.#seq || this.#before.seq <= log.lastSeq)
      this.#tailBefore.arrived()
    else this.#tailBefore.attached(log, this.#before.seq, nowMs)
  }

  /**
   * Returns the last position that counts as a replay, which others have voted on: the end of the log, or the
   * position an earlier incarnation reached if that is higher.
   */
  replayUntil(log: { readonly lastSeq: number }): number {
    return Math.max(log.lastSeq, this.#before?.seq ?? 0)
  }

  /**
   * Records a violation by the log. Returns true if another server should be tried, and false if two servers
   * in a row have shown one.
   */
  suspect(): boolean {
    if (this.#isSuspect) return false
    this.#isSuspect = true
    this.#tail.forget()
    this.#tailBefore.forget()
    return true
  }

  /** Checks that the entry continues the chain, and if so advances the cursor. */
  follow(entry: Entry): EntryCheckResult {
    if (entry.seq === this.#seq && this.#tail.isAwaited) {
      if (extendChain(this.#chainBefore, entry) !== this.#chain)
        return {
          reason: "log-rewritten",
          detail: `log entry ${entry.seq} has changed since this replica executed it`,
        }
      this.#tail.arrived()
      if (this.#seq >= this.#lastSeq) this.#isSuspect = false // the log ends here, and is intact
      return "again"
    }
    if (entry.seq !== this.#seq + 1 || this.#tail.isAwaited) {
      if (entry.seq > this.#seq && this.#tail.skipped(this.#seq) === "reattach") return "reattach"
      const detail = `the log delivered entry ${entry.seq} directly after entry ${this.#seq}`
      if (entry.seq <= this.#seq) return { reason: "log-regression", detail }
      return { reason: "log-gap", detail, ...(entry.seq <= this.#firstEnd && { goesOnAt: entry.seq }) }
    }
    const chain = extendChain(this.#chain, entry)
    if (entry.seq === this.#before?.seq && chain !== this.#before.chain)
      return {
        reason: "log-rewritten",
        detail: `the log up to entry ${entry.seq} differs from the log that this replica executed before its restart`,
      }
    this.#isSuspect = false
    this.#chainBefore = this.#chain
    this.#chain = chain
    this.#seq = entry.seq
    this.#timeNs = entry.timeNs > this.#timeNs ? entry.timeNs : this.#timeNs + 1n
    return "next"
  }

  tick(nowMs: number): "wait" | "reattach" | LogViolation {
    const standing = this.#tail.tick(nowMs)
    if (standing === "reattach") return standing
    const before = standing === "lost" ? "lost" : this.#tailBefore.tick(nowMs)
    if (before !== "lost") return before
    const seq = standing === "lost" ? this.#seq : this.#before?.seq
    return {
      reason: "log-lost-tail",
      detail: `entry ${seq}, which this replica has executed, is missing from the log`,
    }
  }
}
