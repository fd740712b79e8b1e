import { type Digest, type Entry, extendHashChain, initialChainHash } from "@lockstep/core"
import type { HaltReport } from "../protocol/halt.ts"
import type { LogConnectedInput, LogCursorPosition } from "../protocol/log.ts"
import type { ReplicaOptions } from "../protocol/mode.ts"
import { LogTailLossDetector } from "./log-tail-check.ts"

/** The result of checking a delivered entry against the replica's log cursor. */
export type LogEntryCheckResult =
  /** The entry is the next one in the log. The cursor has advanced to it, and the replica must execute it. */
  | "next"
  /** The entry is an unchanged redelivery of the last entry read, and must not be executed again. */
  | "again"
  /**
   * The server skipped some entries. The replica must reconnect to the log to learn which positions the log
   * still holds.
   */
  | "reattach"
  | LogViolation

/** A violation of the log's guarantees: entries that are missing, reordered or changed. */
export interface LogViolation {
  readonly reason: HaltReport["reason"]
  readonly detail: string
  /**
   * The first log position after a gap. Set only if the entry at that position already existed when this
   * replica first connected to the log. The replica may then be able to skip the gap by fetching a checkpoint
   * from a peer.
   */
  readonly goesOnAt?: number
}

/**
 * A replica's position in the log, and the hash chain up to it. Advances only on entries that continue that
 * chain.
 */
export class LogCursor {
  #seq = 0
  #chain: Digest
  /**
   * The log's hash chain value before the last entry read. Used to verify that this entry is unchanged when
   * the server redelivers it.
   */
  #chainBefore: Digest
  #timeNs = 0n
  readonly #tail = new LogTailLossDetector()
  /**
   * The position at which the log ended when the replica most recently connected. The next field,
   * `#firstEnd`, is the position at which the log ended when the replica first connected.
   */
  #lastSeq = 0
  #firstEnd = 0
  /**
   * Whether a server has delivered missing, reordered or changed entries. Cleared once a server delivers the
   * log correctly again.
   */
  #isSuspect = false
  /**
   * The log position that the replica had reached before it restarted, and the hash chain there. Rereading
   * the log must give the same hash at that position.
   */
  readonly #before: ReplicaOptions["before"]
  readonly #tailBefore = new LogTailLossDetector()

  constructor({ logId, before }: Pick<ReplicaOptions, "logId" | "before">) {
    this.#chain = this.#chainBefore = initialChainHash(logId)
    this.#before = before
  }

  /** The last position read; 0 before the first. */
  get seq(): number {
    return this.#seq
  }

  get chain(): Digest {
    return this.#chain
  }

  /**
   * The deterministic clock that all replicas share, in nanoseconds. It is derived from the log's timestamps,
   * but never decreases even if they do.
   */
  get timeNs(): bigint {
    return this.#timeNs
  }

  /** Set while the log ends before an entry that this replica has executed. The replica is then not ready. */
  get waitReason(): string | undefined {
    const executed = Math.max(this.#seq, this.#before?.seq ?? 0)
    const isAwaited = this.#tail.isAwaited || (this.#tailBefore.isAwaited && this.#seq < executed)
    if (!isAwaited || this.#lastSeq >= executed) return undefined
    return `the log ends at entry ${this.#lastSeq}, but this replica has executed entry ${executed}. The replica halts unless the entries return (docs/operating/recovery.md, "A log that is behind its replicas")`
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

  attached(log: Pick<LogConnectedInput, "lastSeq">, nowMs: number): void {
    this.#lastSeq = log.lastSeq
    if (this.#firstEnd === 0) this.#firstEnd = log.lastSeq
    this.#tail.attached(log, this.#seq, nowMs)
    if (this.#before === undefined || this.#before.seq <= this.#seq || this.#before.seq <= log.lastSeq)
      this.#tailBefore.arrived()
    else this.#tailBefore.attached(log, this.#before.seq, nowMs)
  }

  /**
   * Returns the last log position that counts as a replay of old entries, on which the replica need not vote.
   * This is the higher of two positions: the current end of the log, and the position that the replica had
   * reached before it restarted.
   */
  replayUntil(log: { readonly lastSeq: number }): number {
    return Math.max(log.lastSeq, this.#before?.seq ?? 0)
  }

  /**
   * Records that the current server delivered an inconsistent log. Returns true if the replica should try
   * another server. Returns false if the previous server's log was inconsistent too.
   */
  suspect(): boolean {
    if (this.#isSuspect) return false
    this.#isSuspect = true
    this.#tail.forget()
    this.#tailBefore.forget()
    return true
  }

  /**
   * Checks that the entry is the next one in the log. If so, advances the cursor and adds the entry to the
   * hash chain.
   */
  follow(entry: Entry): LogEntryCheckResult {
    if (entry.seq === this.#seq && this.#tail.isAwaited) {
      if (extendHashChain(this.#chainBefore, entry) !== this.#chain)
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
      const detail = `log entries arrived out of sequence: the log delivered entry ${entry.seq} directly after entry ${this.#seq}`
      if (entry.seq <= this.#seq) return { reason: "log-regression", detail }
      return { reason: "log-gap", detail, ...(entry.seq <= this.#firstEnd && { goesOnAt: entry.seq }) }
    }
    const chain = extendHashChain(this.#chain, entry)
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
