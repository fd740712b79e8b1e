/** In words for an operator: this replica needs a checkpoint of the others, and nobody has one. */
export function leftBehind(firstSeq: number): string {
  return `the log begins at entry ${firstSeq}, after what this replica has read, and no other replica offers a checkpoint: entries were deleted that were still needed. One that was not restarted since offers its next checkpoint; where all were, what those entries held is lost, unless the log is restored from a copy`
}
