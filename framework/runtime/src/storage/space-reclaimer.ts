import { DELETED_ROWS_MIN } from "@lockstep/replication"
import type { CheckpointStore } from "./store.ts"
import { roomFor } from "./volume.ts"

/** A file shrinks once its free pages exceed both this size and this share of its data. */
const FREE_BYTES_MIN = 1024 * 1024
const FREE_SHARE_MIN = 1 / 4

/**
 * Returns a store's unused space to the file system, yielding between steps. Leaves room for two more writes of
 * `lastWriteBytes`, so that a busy store does not shrink and grow in turn. Returns `"rewrite"` if the file is from an
 * earlier version of Lockstep, and only a copy would be smaller.
 */
export function* reclaimSpace(
  store: CheckpointStore,
  { floor, lastWriteBytes }: { readonly floor: number; readonly lastWriteBytes: number },
): Generator<void, "rewrite" | undefined> {
  if (store.prunableCount(floor) >= DELETED_ROWS_MIN) yield* store.pruning(floor)
  const { usedBytes, freeBytes, canShrink } = store.usage
  const spareBytes = freeBytes - 2 * lastWriteBytes
  const walBytes = store.fileBytes() - usedBytes - freeBytes
  if (spareBytes > FREE_BYTES_MIN && spareBytes > usedBytes * FREE_SHARE_MIN) {
    if (canShrink) yield* store.shrinking()
    else if (spareBytes > usedBytes && roomFor(store.file) > usedBytes) return "rewrite"
  } else if (walBytes > FREE_BYTES_MIN && lastWriteBytes === 0) store.truncateWal()
  return undefined
}
