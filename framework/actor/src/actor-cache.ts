import { ApproximateLruCache, type PageTree } from "@lockstep/core"
import type { IdempotencyCache } from "./idempotency-cache.ts"

/**
 * Approximate size limit of the cache of decoded actors, which saves the next execution from decoding their
 * rows.
 */
const CACHE_BYTES_MAX = 64 * 1024 * 1024
/**
 * Estimated memory per cached actor beyond its row: the object, the map entry, and the pooled buffer that the
 * row retains.
 */
const CACHE_OVERHEAD_BYTES = 4096

/** Decoded actors as their last execution left them, by actor id. */
export type ActorCache = ApproximateLruCache<string, CachedActor>

export function createActorCache(bytesMax: number | undefined): ActorCache {
  return new ApproximateLruCache<string, CachedActor>(
    Math.min(CACHE_BYTES_MAX, bytesMax ?? Infinity),
    ({ row, fields }) => CACHE_OVERHEAD_BYTES + (row?.length ?? 0) * (fields === undefined ? 1 : 2),
  )
}

/** A decoded actor, cached between executions. */
export interface CachedActor {
  /**
   * The encoded state of `instance`. Undefined while commands are running on the actor. The field stays
   * undefined afterwards if the cached instance must not be reused, for example after an asynchronous
   * command.
   */
  row: Uint8Array | undefined
  instance: object
  /** A copy of the state in `row`, which user code reaches only through read-only views. */
  fields: object | undefined
  answers: IdempotencyCache | undefined
  /** The trees that `row` points to. A migrated instance may have others. */
  trees: ReadonlyArray<PageTree>
}
