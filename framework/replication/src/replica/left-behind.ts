/**
 * Returns the message shown to operators when a replica cannot catch up: the log entries that it needs have
 * been truncated, and no peer offers a checkpoint.
 */
export function cannotCatchUpMessage(firstSeq: number): string {
  return `this replica cannot catch up: it needs log entries before entry ${firstSeq}, but those entries were deleted, and no other replica offers a checkpoint. Check that the replicas' volumes are mounted. If another replica has been running since before the deletion, keep that replica running: this replica will recover from its next checkpoint. If all replicas have restarted since the deletion, restore the log from a backup, or the data in the deleted entries is lost`
}
