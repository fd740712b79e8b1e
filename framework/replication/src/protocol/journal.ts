// What a replica has to do with a journal: an append-only file on its own disk.

export type JournalInput =
  /** All that was written to the journal, up to this write, is on the disk. */
  | { readonly _tag: "Journaled"; readonly write: number }
  /** The disk refuses a write. The shell retries it, so pending writes may still reach the disk. */
  | { readonly _tag: "JournalFailed"; readonly error: string }
  /** The disk accepts writes again. */
  | { readonly _tag: "JournalResumed" }

export type JournalOutput =
  /**
   * The journal on the disk is, from this position on, these records and nothing else: what stood there is replaced. Writes are numbered, and reach
   * the disk in their order; say `Journaled` once they have, for several of them at a time.
   */
  | {
      readonly _tag: "Journal"
      readonly write: number
      readonly from: number
      readonly records: ReadonlyArray<Uint8Array>
    }
  /** A checkpoint on the disk holds all that the journal says below this position. */
  | { readonly _tag: "Trim"; readonly below: number }
  /** A replica that began with `disk: "lost"` has its state back, on its disk: its next start is `"intact"`. */
  | { readonly _tag: "Recovered" }
