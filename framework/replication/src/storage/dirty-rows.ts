import { DELETED_ROW, isDeletedRow } from "@lockstep/actor"
import type { CheckpointRow } from "./incremental-checkpoint.ts"

/** A row that has changed since the last persisted checkpoint, or that exists only in memory. */
interface Row {
  readonly id: string
  /**
   * The row's committed value. `DELETED_ROW` if the row has been deleted. Undefined if its committed value is
   * the one in the checkpoint on disk.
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

type ReleasedRows = ReadonlyArray<readonly [id: string, bytes: Uint8Array]>

/**
 * The rows that differ from the last checkpoint on disk. Uncommitted values are kept separately, so that they
 * can be rolled back. A row that changes repeatedly keeps its map entry, because deleting and re-adding
 * entries makes a Map reallocate.
 */
export class DirtyRows {
  readonly #rows = new Map<string, Row>()
  #changed: Array<Row> = []
  /** Number of rows in `#changed` that `forget` has removed. */
  #forgotten = 0

  /**
   * Returns the committed value of a row. If `seen` is `"all"`, returns the latest value even if it is
   * uncommitted. Returns `DELETED_ROW` if the row is deleted, and undefined if it has not changed since the
   * checkpoint on disk.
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
   * Sets the committed value of a row. If `bytes` is undefined, deletes the row. Returns the committed value
   * that the row had in memory before this call.
   */
  change(id: string, bytes: Uint8Array | undefined, position: number): Uint8Array | undefined {
    const row = this.#rows.get(id) ?? this.#add(id)
    const before = row.bytes
    row.bytes = bytes ?? DELETED_ROW
    row.position = position
    if (row.ahead !== undefined && row.aheadPosition <= position) row.ahead = undefined
    if (row.isChanged) return before
    row.isChanged = true
    this.#changed.push(row)
    return before
  }

  /** Frees the memory of a deleted row, for a replica that takes no checkpoints. */
  forget(id: string): void {
    const row = this.#rows.get(id)
    if (row === undefined || row.ahead !== undefined) return
    this.#rows.delete(id)
    row.isChanged = false
    if (2 * ++this.#forgotten < this.#changed.length) return
    this.#changed = this.#changed.filter(({ isChanged }) => isChanged)
    this.#forgotten = 0
  }

  /** Holds a restored row in memory, for a replica that cannot read its checkpoint back from disk. */
  pin(id: string, bytes: Uint8Array): void {
    this.#add(id).bytes = bytes
  }

  /** Iterates over the committed rows that differ from the last checkpoint on disk, including deleted ones. */
  *committed(): Generator<readonly [id: string, bytes: Uint8Array]> {
    for (const { id, bytes } of this.#rows.values()) if (bytes !== undefined) yield [id, bytes]
  }

  /**
   * The rows that have changed since the last checkpoint began. `bytes` is undefined for a row that was
   * deleted.
   */
  get changed(): ReadonlyArray<{ readonly id: string; readonly bytes: Uint8Array | undefined }> {
    return this.#changed
      .filter(({ isChanged }) => isChanged)
      .map(({ id, bytes }) => ({ id, bytes: unlessDeleted(bytes) }))
  }

  isChanged(id: string): boolean {
    return this.#rows.get(id)?.isChanged === true
  }

  /** The number of rows that have changed since the last checkpoint began. */
  get changedCount(): number {
    return this.#changed.length - this.#forgotten
  }

  /** Returns a snapshot of the changed rows for a new checkpoint, and resets the change list. */
  take(): ReadonlyArray<CheckpointRow> {
    const changed = this.#forgotten > 0 ? this.#changed.filter(({ isChanged }) => isChanged) : this.#changed
    this.#changed = []
    this.#forgotten = 0
    return changed.map((row) => {
      row.isChanged = false
      return [row.id, unlessDeleted(row.bytes)] as const
    })
  }

  /**
   * Removes from memory the committed values that the checkpoint at `position` has stored, and yields them. Each step
   * visits up to `rowsPerStep` rows, and the last one is returned. `take()` must wait for the last step.
   */
  *release(position: number, rowsPerStep: number): Generator<ReleasedRows, ReleasedRows> {
    let released: Array<readonly [string, Uint8Array]> = []
    let visited = 0
    for (const row of this.#rows.values()) {
      if (row.bytes !== undefined && row.position <= position && !row.isChanged) {
        released.push([row.id, row.bytes])
        row.bytes = undefined
      }
      if (isIdle(row)) this.#rows.delete(row.id)
      if (++visited % rowsPerStep !== 0) continue
      yield released
      released = []
    }
    return released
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

/** Returns undefined in place of `DELETED_ROW`. */
export function unlessDeleted(bytes: Uint8Array | undefined): Uint8Array | undefined {
  return bytes === undefined || isDeletedRow(bytes) ? undefined : bytes
}

function isIdle({ bytes, ahead, isChanged }: Row): boolean {
  return bytes === undefined && ahead === undefined && !isChanged
}
