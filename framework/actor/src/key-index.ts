import { bucketOf, type StateTree, StoreDamaged } from "@lockstep/core"
import type { BucketKeys } from "./key-listing.ts"
import { actorRowIdPrefix } from "./row-id.ts"

/** Finds the stored rows of a checkpoint bucket. */
export interface StoredRowIds {
  /** Returns at least the ids that start with `prefix`. Without this method, each page reads all `rows()`. */
  ids?(bucket: number, prefix: string): Iterable<string>
  rows?(): Iterable<readonly [id: string, bytes: Uint8Array]>
}

/**
 * Finds a class's keys by checkpoint bucket. The checkpoint is already ordered by bucket, so only the rows that
 * it may lack need an index. That index is built when a caller first lists keys.
 */
export class KeyIndex {
  readonly #stored: StoredRowIds | undefined
  readonly #unstoredIds: () => Iterable<string>
  readonly #isComplete: StateTree["isCoveredBy"] | undefined
  #unstored: Map<number, Set<string>> | undefined

  /**
   * `unstoredIds` returns the id of every row that `stored` may lack. `isComplete` compares the ids that were found with
   * the checkpoint's digests, because a damaged disk could hide some.
   */
  constructor(
    stored: StoredRowIds | undefined,
    unstoredIds: () => Iterable<string>,
    isComplete?: StateTree["isCoveredBy"],
  ) {
    this.#stored = stored
    this.#isComplete = isComplete
    this.#unstoredIds = unstoredIds
  }

  /** False until keys are listed. Until then, `add` and `remove` have nothing to do. */
  get isBuilt(): boolean {
    return this.#unstored !== undefined
  }

  add(id: string): void {
    if (this.#unstored !== undefined) addTo(this.#unstored, id)
  }

  remove(id: string): void {
    this.#unstored?.get(bucketOf(id))?.delete(id)
  }

  /** Frees the index. Call this when a checkpoint has been stored. */
  reset(): void {
    this.#unstored = undefined
  }

  /**
   * Returns a function that lists a class's keys in one bucket, without the rows that `exists` rejects. The function
   * is valid until the rows change, and throws StoreDamaged if the disk has lost an id.
   */
  keysOf(type: string, exists: (id: string, key: string) => boolean): BucketKeys {
    const prefix = actorRowIdPrefix(type)
    const storedIn = this.#storedIdsOf(prefix)
    const completeIdsIn = (bucket: number): ReadonlySet<string> | undefined => {
      const unstored = (this.#unstored ??= byBucket(this.#unstoredIds()))
      const ids = new Set<string>()
      for (const found of [storedIn(bucket), unstored.get(bucket) ?? []])
        for (const id of found) if (id.startsWith(prefix)) ids.add(id)
      return this.#isComplete?.(bucket, prefix, ids) === false ? undefined : ids
    }
    return (bucket) => {
      // Rebuild the index before reporting damage. It omits deleted rows, which an unwritten checkpoint may still hold.
      const ids = completeIdsIn(bucket) ?? (this.reset(), completeIdsIn(bucket))
      if (ids === undefined) throw new StoreDamaged(`the stored key of an actor of ${type} is damaged`)
      const keys: Array<string> = []
      for (const id of ids) {
        const key = id.slice(prefix.length)
        if (exists(id, key)) keys.push(key)
      }
      return keys
    }
  }

  #storedIdsOf(prefix: string): (bucket: number) => Iterable<string> {
    const stored = this.#stored
    if (stored === undefined) return () => []
    if (stored.ids !== undefined) return (bucket) => stored.ids?.(bucket, prefix) ?? []
    const all = byBucket(Array.from(stored.rows?.() ?? [], ([id]) => id))
    return (bucket) => all.get(bucket) ?? []
  }
}

function byBucket(ids: Iterable<string>): Map<number, Set<string>> {
  const buckets = new Map<number, Set<string>>()
  for (const id of ids) addTo(buckets, id)
  return buckets
}

function addTo(buckets: Map<number, Set<string>>, id: string): void {
  const bucket = bucketOf(id)
  buckets.set(bucket, (buckets.get(bucket) ?? new Set<string>()).add(id))
}
