import type { CheckpointRow } from "./incremental-checkpoint.ts"

/** A row that has changed since the last persisted checkpoint, or that exists only in memory. */
interface Row {
  readonly id: string
  /**
   * The row's committed value. Undefined if the row has been deleted, or if its committed value is the one in
   * the checkpoint on disk.
   */
  bytes: Uint8Array | undefined
  /** Position of the last committed record that changed the row. */
  position: number
  /** The value written by the latest uncommitted record, if any. */
  ahead: Uint8Array | undefined
  aheadPosition: number
  /** Whether the row has changed since the last checkpoint began. */
  isChanged: boolean
}

/**
 * The rows that differ from the last checkpoint on disk. Uncommitted values are kept separately, so that they
 * can be rolled back. A row that changes repeatedly keeps its map entry, because deleting and re-adding
 * entries makes a Map reallocate.
 */
export class DirtyRows {
  readonly #rows = new Map<string, Row>()
  #changed: Array<Row> = []

  /**
   * Returns the committed value of a row. If `seen` is `"all"`, returns the latest value even if it is
   * uncommitted. Returns undefined if the row is deleted, or has not changed since the checkpoint on disk.
   */
  get(id: string, seen: "committed" | "all"): Uint8Array | undefined {
    const row = this.#rows.get(id)
    return (seen === "all" ? row?.ahead : undefined) ?? row?.bytes
  }

  /**
   * Stores `bytes` as the uncommitted value of a row. `position` is the journal position of the record that
   * wrote the value. The row's committed value is unchanged.
   */
  setUncommitted(id: string, bytes: Uint8Array, position: number): void {
    const row = this.#rows.get(id) ?? this.#add(id)
    row.ahead = bytes
    row.aheadPosition = position
  }

  /** Discards all uncommitted changes. */
  discardUncommitted(): void {
    for (const row of this.#rows.values()) {
      row.ahead = undefined
      if (isIdle(row)) this.#rows.delete(row.id)
    }
  }

  /**
   * Sets the committed value of a row. If `bytes` is undefined, deletes the row. Returns true if the row had
   * no committed value in memory before this call.
   */
  change(id: string, bytes: Uint8Array | undefined, position: number): boolean {
    const row = this.#rows.get(id) ?? this.#add(id)
    const isNew = row.bytes === undefined
    row.bytes = bytes
    row.position = position
    if (row.ahead !== undefined && row.aheadPosition <= position) row.ahead = undefined
    if (row.isChanged) return isNew
    row.isChanged = true
    this.#changed.push(row)
    return isNew
  }

  /** Holds a restored row in memory, for a replica that cannot read its checkpoint back from disk. */
  pin(id: string, bytes: Uint8Array): void {
    this.#add(id).bytes = bytes
  }

  /** Iterates over the committed rows that differ from the last checkpoint on disk. */
  *committed(): Generator<readonly [id: string, bytes: Uint8Array]> {
    for (const { id, bytes } of this.#rows.values()) if (bytes !== undefined) yield [id, bytes]
  }

  /**
   * The rows that have changed since the last checkpoint began. `bytes` is undefined for a row that was
   * deleted.
   */
  get changed(): ReadonlyArray<{ readonly id: string; readonly bytes: Uint8Array | undefined }> {
    return this.#changed
  }

  /** Returns a snapshot of the changed rows for a new checkpoint, and resets the change list. */
  take(): ReadonlyArray<CheckpointRow> {
    const changed = this.#changed
    this.#changed = []
    return changed.map((row) => {
      row.isChanged = false
      return [row.id, row.bytes] as const
    })
  }

  /**
   * Call when the checkpoint at `position` has reached the disk. Removes from memory the committed values
   * that this checkpoint contains, and returns them.
   */
  persisted(position: number): ReadonlyArray<readonly [id: string, bytes: Uint8Array]> {
    const persisted: Array<readonly [string, Uint8Array]> = []
    for (const row of this.#rows.values()) {
      if (row.bytes !== undefined && row.position <= position) {
        persisted.push([row.id, row.bytes])
        row.bytes = undefined
      }
      if (isIdle(row)) this.#rows.delete(row.id)
    }
    return persisted
  }

  #add(id: string): Row {
    const row: Row = {
      id,
      bytes: undefined,
      position: 0,
      ahead: undefined,
      aheadPosition: 0,
      isChanged: false,
    }
    this.#rows.set(id, row)
    return row
  }
}

function isIdle({ bytes, ahead, isChanged }: Row): boolean {
  return bytes === undefined && ahead === undefined && !isChanged
}
