import { ownCopyOf } from "@lockstep/core"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { Checkpoint } from "../../protocol/checkpoint.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import { decodeSplitState, SPLIT_ROW_ID } from "../../split/state.ts"
import { SplitTracker } from "../../split/tracker.ts"
import type { JournalRecord } from "./record.ts"

/**
 * Keeps a replica's state of splits in step with its records. Like the outbox, a backup's state reflects the committed
 * records, and the primary's reflects all records.
 */
export class StoredSplit {
  readonly tracker: SplitTracker
  #committedRow: Uint8Array | undefined
  /** The position of the last split record that the tracker has taken. */
  #position = 0
  #uncommitted: ReadonlyArray<number> = []

  constructor(options: ReplicaOptions, outbox: TransactionalOutbox | undefined) {
    this.tracker = new SplitTracker(options, outbox)
  }

  /** Whether the committed rows include the row about splits. */
  get hasRow(): boolean {
    return this.#committedRow !== undefined
  }

  /** The positions of the split records that are not committed, in order. */
  get uncommitted(): ReadonlyArray<number> {
    return this.#uncommitted
  }

  /** Passes a checkpoint's rows through, and loads the one about splits. Throws Malformed. */
  *restoring(rows: Checkpoint["rows"]): Checkpoint["rows"] {
    for (const row of rows) {
      if (row[0] === SPLIT_ROW_ID) this.tracker.load((this.#committedRow = ownCopyOf(row[1])))
      yield row
    }
  }

  /** Notes a record that has been added to the history. */
  appended({ position, split }: JournalRecord): void {
    if (split !== undefined) this.#uncommitted = [...this.#uncommitted, position]
  }

  /** Notes that the history now ends at `last`. */
  truncated(last: number): void {
    this.#uncommitted = this.#uncommitted.filter((position) => position <= last)
  }

  /** Returns the row that the primary has changed, which must be part of the record at `position`. */
  takeRow(position: number): Uint8Array | undefined {
    const row = this.tracker.takeChange()
    if (row !== undefined) this.#position = position
    return row
  }

  /** Loads the row of the next record, unless the tracker reflects it already. Throws Malformed. */
  follow({ position, split }: JournalRecord): void {
    if (split === undefined || position <= this.#position) return
    this.#position = position
    this.tracker.load(split)
  }

  /** Takes the row of the next committed split record. Returns whether a checkpoint is due. Throws Malformed. */
  commit(row: Uint8Array): boolean {
    this.#committedRow = ownCopyOf(row)
    this.#uncommitted = this.#uncommitted.slice(1)
    // The children wait for the checkpoint at the split. One at the hold leaves it few changes.
    const { phase } = decodeSplitState(row)
    return phase._tag !== "Divided" || phase.prunedSteps === 0
  }

  /** Undoes the split records after the commit position. */
  revert(committed: number): void {
    if (this.#position <= committed) return
    this.#position = committed
    this.tracker.load(this.#committedRow)
  }
}
