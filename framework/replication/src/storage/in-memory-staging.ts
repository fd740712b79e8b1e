import type { Digest } from "@lockstep/core"
import type { StagedBucket, StagedCheckpoint } from "../protocol/checkpoint.ts"

/** Holds the buckets of a checkpoint being fetched, for a replica that has no disk. */
export class InMemoryStaging {
  readonly #buckets = new Map<Digest, StagedBucket["rows"]>()

  /** Returns the digests of the buckets (groups of checkpoint rows) that have been received so far. */
  digests(): Iterable<Digest> {
    return this.#buckets.keys()
  }

  add({ digest, rows }: StagedBucket): void {
    this.#buckets.set(digest, rows)
  }

  /**
   * Returns all rows of a checkpoint whose download is complete. Then discards all received buckets from this
   * object.
   */
  take({ buckets }: StagedCheckpoint): ReadonlyMap<string, Uint8Array> {
    const rows = new Map<string, Uint8Array>()
    for (const digest of buckets.values())
      for (const [id, bytes] of this.#buckets.get(digest) ?? []) rows.set(id, bytes)
    this.#buckets.clear()
    return rows
  }
}
