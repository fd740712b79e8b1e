/**
 * Returns the message shown to operators when a replica cannot catch up: the log entries that it needs have
 * been truncated, and no peer offers a checkpoint.
 */
export function cannotCatchUpMessage(firstSeq: number): string {
  return `the log starts at entry ${firstSeq}, beyond this replica's position, and no other replica offers a checkpoint: entries that were still needed have been deleted. Any replica that has not restarted since then will offer its next checkpoint. If all have restarted, the data in those entries is lost unless you restore the log from a backup`
}
