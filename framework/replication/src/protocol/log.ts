import type { Digest, Entry, Roster } from "@lockstep/core"
import type { HaltReport } from "./halt.ts"

// Inputs and outputs for the ordered log, which a replica reads and appends attestations to.

export type LogInput =
  | LogConnectedInput
  /** Entries in log order, starting at `status.from`. */
  | { readonly _tag: "Entries"; readonly entries: ReadonlyArray<Entry> }
  /** Answers `Locate` with the checkpoint's position, or 0 if none was found. */
  | { readonly _tag: "Located"; readonly seq: number }

/**
 * Reports that the I/O layer has connected or reconnected to the log. `firstSeq` and `lastSeq` are the log's
 * first and last positions according to the connected server, and may be stale.
 */
export interface LogConnectedInput {
  readonly _tag: "Attached"
  readonly logId: string
  readonly firstSeq: number
  readonly lastSeq: number
  /** Set if the log may really begin before `firstSeq`, which is then the position of a checkpoint worth fetching. */
  readonly isShortened?: boolean
  /** The total size of the entries, if known. */
  readonly bytes?: number
  /**
   * The current roster, from the stream's metadata. Needed only by a replica that cannot read the log from
   * its start.
   */
  readonly roster?: Roster
  /** Log position of the entry that introduced `roster`, if known. */
  readonly rosterSince?: number | undefined
  /** The last rosters before `roster`, oldest first, each with the position of its entry if that is known. */
  readonly earlierRosters?: ReadonlyArray<{ readonly roster: Roster; readonly since: number | undefined }>
}

export type LogOutput =
  /**
   * Append these bytes to the log, with this replica as the writer. The append is best effort: the entry may
   * be duplicated or lost.
   */
  | { readonly _tag: "Append"; readonly bytes: Uint8Array }
  /**
   * Append a waiver entry to the log, with the operator as the writer. A waiver lets a new build take over
   * even though too few replicas have checkpointed the old build's last results.
   */
  | { readonly _tag: "Waive"; readonly bytes: Uint8Array }
  /**
   * The log may be truncated below this position, because enough replicas have persisted a checkpoint there.
   */
  | { readonly _tag: "Truncatable"; readonly below: number }
  /** Search the log, back to `from`, for the latest checkpoint that peers can serve. Always answer with `Located`. */
  | { readonly _tag: "Locate"; readonly from: number }
  /**
   * Reconnect to the log and resume reading at `status.from`. If `complaint` is set, the current server
   * delivered an inconsistent log, so connect to another server.
   */
  | { readonly _tag: "Reattach"; readonly complaint?: HaltReport }
  /**
   * This replica's probation is over, so it may vote again. Either f+1 other replicas have reported the same state
   * digest as this replica, or it now runs another build than the group.
   */
  | { readonly _tag: "Trusted" }

/** The state of a `LogCursor`: enough to resume reading from that position. */
export interface LogCursorPosition {
  readonly seq: number
  readonly chain: Digest
  readonly chainBefore: Digest
  /**
   * The deterministic clock that all replicas share, in nanoseconds, at this position. Derived from the log's
   * timestamps.
   */
  readonly timeNs: bigint
}
