import { type Digest, digest, type StateTree } from "@lockstep/core"
import { BUCKET_DIGESTS_PER_STEP, type CheckpointChanges } from "../protocol/checkpoint.ts"

/** The id and contents of one row of a checkpoint. `bytes` is undefined if the row was deleted. */
export type CheckpointRow = readonly [id: string, bytes: Uint8Array | undefined]

/**
 * A checkpoint whose digest is computed in small steps, so that it does not block commands. The rows that it
 * contains are fixed when it is created.
 */
export class IncrementalCheckpoint {
  readonly #position: number
  readonly #rows: ReadonlyArray<CheckpointRow>
  readonly #buckets: Map<number, Digest>
  readonly #tree: StateTree
  readonly #seal: (root: Digest) => Buffer
  #taken = 0
  #changes: CheckpointChanges | undefined

  constructor(of: {
    readonly position: number
    /** The rows changed since the previous checkpoint, as of `position`. */
    readonly rows: ReadonlyArray<CheckpointRow>
    /**
     * The new digests of the buckets that have already been rehashed since the previous checkpoint, by bucket
     * index.
     */
    readonly buckets: Map<number, Digest>
    /**
     * The hash tree of the previous checkpoint. Some of `rows` may already have been applied to it. No other
     * code may modify the tree until this checkpoint is complete.
     */
    readonly tree: StateTree
    /** Encodes the checkpoint's header from the root digest. */
    readonly seal: (root: Digest) => Buffer
  }) {
    this.#position = of.position
    this.#rows = of.rows
    this.#buckets = of.buckets
    this.#tree = of.tree
    this.#seal = of.seal
  }

  /**
   * The changes that this checkpoint makes to the previous checkpoint. Undefined until all rows have been
   * hashed.
   */
  get complete(): CheckpointChanges | undefined {
    return this.#changes
  }

  /**
   * Runs one step of hashing the checkpoint's rows. A step normally hashes up to `rowsMax` rows. `share` (0
   * to 1) is the fraction of all rows that must be hashed by the end of the step, and can make the step
   * exceed `rowsMax`.
   */
  proceed(rowsMax: number, share = 0): void {
    if (this.#changes !== undefined) return
    const end = Math.max(this.#taken + rowsMax, Math.ceil(this.#rows.length * share))
    for (; this.#taken < Math.min(end, this.#rows.length); this.#taken++) {
      const [id, bytes] = this.#rows[this.#taken] as CheckpointRow // the index is in bounds
      if (bytes === undefined) this.#tree.delete(id)
      else this.#tree.set(id, bytes)
    }
    if (this.#taken < this.#rows.length || !this.#tree.refresh(Math.max(rowsMax, BUCKET_DIGESTS_PER_STEP)))
      return
    for (const [bucket, now] of this.#tree.takeChanges()) this.#buckets.set(bucket, now)
    const header = this.#seal(this.#tree.root())
    const rows = new Map(this.#rows)
    this.#changes = { seq: this.#position, header, state: digest(header), rows, buckets: this.#buckets }
  }
}
