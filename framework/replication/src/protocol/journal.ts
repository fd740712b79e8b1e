// Inputs and outputs for the journal, an append-only file on the replica's own disk.

/** The options of the modes whose replicas can start while the log is unavailable. */
export interface UncomparedDiskOptions {
  /**
   * If true, the log has not yet shown whether the replica has used a later disk, and `DiskCompared` will follow. The
   * replica serves meanwhile, but no peer may take it for proof that a write does not exist.
   */
  readonly isDiskUncompared?: boolean
}

export type JournalInput =
  /** All journal writes up to and including number `write` are on disk. */
  | { readonly _tag: "Journaled"; readonly write: number }
  /**
   * A journal write has failed. The I/O layer keeps retrying it, so pending writes may still reach the disk.
   */
  | { readonly _tag: "JournalFailed"; readonly error: string }
  /** The disk accepts writes again. */
  | { readonly _tag: "JournalResumed" }
  /**
   * The log has answered after a start with `isDiskUncompared`. A replica whose disk is outdated keeps its records,
   * and recovers as after a start with `diskLoss: "outdated"`.
   */
  | { readonly _tag: "DiskCompared"; readonly isOutdated: boolean }

export type JournalOutput =
  /**
   * Write these records to the journal at position `from`, replacing all existing records from that position
   * on. `write` is the sequence number of this write. Writes must reach the disk in order. Once a write is on
   * disk, the I/O layer sends a `Journaled` input, which may cover several writes.
   */
  | {
      readonly _tag: "Journal"
      readonly write: number
      readonly from: number
      readonly records: ReadonlyArray<Uint8Array>
    }
  /**
   * Keep a copy of the stored history, because the next output discards writes that the peers lack: the last
   * `records`, or the whole `state`. Equal histories have equal names.
   */
  | { readonly _tag: "SetAside"; readonly name: string; readonly discards: "records" | "state" }
  /** The journal may be trimmed below this position, because a checkpoint on disk covers it. */
  | { readonly _tag: "Trim"; readonly below: number }
  /**
   * The replica has recovered its state after starting with `disk: "lost"`, and has persisted that state. The
   * I/O layer passes `disk: "intact"` at the replica's next start.
   */
  | { readonly _tag: "Recovered" }
