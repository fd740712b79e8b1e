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
  const rows = new Map(overdue.rows) // a spread would hold a pair for each row of both at once
  for (const [id, bytes] of next.rows) rows.set(id, bytes)
  return { ...next, rows, buckets: new Map([...overdue.buckets, ...next.buckets]) }
}
