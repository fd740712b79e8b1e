import type { CheckpointChanges } from "../protocol/checkpoint.ts"

/**
 * Merges the changes of checkpoints that failed to persist into those of the next checkpoint, so that one
 * write covers both.
 */
export function mergeCheckpointDeltas(
  overdue: CheckpointChanges | undefined,
  next: CheckpointChanges,
): CheckpointChanges {
  if (overdue === undefined) return next
  return {
    ...next,
    rows: new Map([...overdue.rows, ...next.rows]),
    buckets: new Map([...overdue.buckets, ...next.buckets]),
  }
}
