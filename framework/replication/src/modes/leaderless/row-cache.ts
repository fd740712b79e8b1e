import { ApproximateLruCache } from "@lockstep/core"
import type { CheckpointedRows } from "../../storage/checkpointed-rows.ts"
import { Row } from "./row.ts"

/**
 * Estimated ratio of a cached row's memory use (the decoded row and its recent deltas) to the row's encoded
 * size.
 */
const MEMORY_FACTOR = 16

/**
 * A write-back cache of large rows, so that a frequently changed row is not decoded and encoded for every
 * change.
 */
export class RowCache {
  readonly #store: CheckpointedRows
  readonly #bytesMax: number
  #clean: ApproximateLruCache<string, Row>
  /** Changed rows that are not yet written to the store. */
  readonly #dirty = new Map<string, { readonly row: Row; readonly position: number; readonly size: number }>()
  #dirtyBytes = 0

  constructor(store: CheckpointedRows, memoryBytesMax: number) {
    this.#store = store
    this.#bytesMax = memoryBytesMax / MEMORY_FACTOR
    this.#clean = new ApproximateLruCache(this.#bytesMax, ({ size }) => size)
  }

  /** Estimated number of bytes that `flush` would encode. */
  get dirtyBytes(): number {
    return this.#dirtyBytes
  }

  /**
   * Whether the changed rows that are not yet written to the store exceed the cache's size limit. Always
   * false if there is only one such row, however large.
   */
  get isFull(): boolean {
    return this.#dirty.size > 1 && this.#dirtyBytes > this.#bytesMax
  }

  /**
   * Returns an actor's row from the cache or the underlying store, or `Row.NONE` if the actor has no row.
   * Throws `Malformed` if the stored data is corrupt.
   */
  get(id: string): Row {
    const cached = this.#dirty.get(id)?.row ?? this.#clean.get(id)
    if (cached !== undefined) return cached
    const bytes = this.#store.get(id)
    const row = bytes === undefined ? Row.NONE : new Row(bytes)
    if (row.isLarge) this.#clean.set(id, row)
    return row
  }

  /** Stores a row. `Row.NONE` deletes the actor. */
  set(id: string, row: Row, position: number): void {
    this.#dirtyBytes -= this.#dirty.get(id)?.size ?? 0
    if (row.isLarge) {
      this.#dirty.set(id, { row, position, size: row.size })
      this.#dirtyBytes += row.size
      return
    }
    this.#dirty.delete(id)
    if (this.#clean.get(id) !== undefined) this.#clean.set(id, row)
    this.#store.change(id, row === Row.NONE ? undefined : row.bytes, position)
  }

  /** Writes all dirty rows to the store, and forgets the cached rows with their recent deltas. */
  clear(): void {
    this.flush()
    this.#clean = new ApproximateLruCache(this.#bytesMax, ({ size }) => size)
  }

  /** Writes all dirty rows to the store. */
  flush(): void {
    for (const [id, { row, position }] of this.#dirty) {
      this.#store.change(id, row.bytes, position)
      this.#clean.set(id, row)
    }
    this.#dirty.clear()
    this.#dirtyBytes = 0
  }
}
