import { DELETED_ROWS_MIN } from "@lockstep/replication"
import type { CheckpointStore } from "./store.ts"
import { roomFor } from "./volume.ts"

/** A file shrinks once its free pages exceed both this size and this share of its data. */
const FREE_BYTES_MIN = 1024 * 1024
const FREE_SHARE_MIN = 1 / 4
/**
 * A file is replaced with a copy if its free space exceeds this size and its data stays below it. The time to shrink a
 * file in place grows with the square of its free space. A copy of more data would delay the next checkpoint too long.
 */
const COPY_BYTES = 256 * 1024 * 1024

/**
 * Returns a store's unused space to the file system, yielding between steps. Leaves room for two more writes of
 * `lastWriteBytes`, so that a busy store does not shrink and grow in turn. Returns `"rewrite"` if a copy is
 * faster, or if the file is from an earlier version of Lockstep and cannot shrink.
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
    const needsCopy = canShrink ? usedBytes < COPY_BYTES && spareBytes > COPY_BYTES : spareBytes > usedBytes
    if (needsCopy && roomFor(store.file) > usedBytes) return "rewrite"
    if (canShrink) yield* store.shrinking()
  } else if (walBytes > FREE_BYTES_MIN && lastWriteBytes === 0) store.truncateWal()
  return undefined
}
