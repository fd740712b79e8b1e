// Inputs and outputs for the journal, an append-only file on the replica's own disk.

export type JournalInput =
  /** All journal writes up to and including number `write` are on disk. */
  | { readonly _tag: "Journaled"; readonly write: number }
  /**
   * A journal write has failed. The I/O layer keeps retrying it, so pending writes may still reach the disk.
   */
  | { readonly _tag: "JournalFailed"; readonly error: string }
  /** The disk accepts writes again. */
  | { readonly _tag: "JournalResumed" }

export type JournalOutput =
  /**
   * Write these records at position `from`, replacing all records from there on. Writes are numbered and must
   * reach the disk in order. Report `Journaled` when they have; one report may cover several writes.
   */
  | {
      readonly _tag: "Journal"
      readonly write: number
      readonly from: number
      readonly records: ReadonlyArray<Uint8Array>
    }
  /** The journal may be trimmed below this position, because a checkpoint on disk covers it. */
  | { readonly _tag: "Trim"; readonly below: number }
  /**
   * Reports that a replica that started with `disk: "lost"` has recovered its state and persisted it. The
   * replica's next start uses `disk: "intact"`.
   */
  | { readonly _tag: "Recovered" }
