// The automatic truncation policy. Replicas and `lockstep truncate` both apply it.

/** The size of a log, as returned by `readLogSize`. */
interface LogSize {
  readonly bytes: number
  /** The log's size limit in bytes, or Infinity if the log has no limit. */
  readonly bytesMax: number
}

/** Truncation starts once this fraction of the log's capacity is used. */
const USED_FRACTION_MIN = 0.5
/**
 * This fraction of the removable entries is retained, so slightly lagging replicas need not fetch a
 * checkpoint.
 */
const RETAINED_FRACTION = 0.25
/** Assumed capacity of a log that has no size limit and would otherwise fill the disk. */
const UNBOUNDED_CAPACITY_BYTES = 1024 ** 3

/** Returns whether a log is full enough to be truncated automatically. */
export function needsTruncation({ bytes, bytesMax }: LogSize): boolean {
  return bytes >= USED_FRACTION_MIN * (Number.isFinite(bytesMax) ? bytesMax : UNBOUNDED_CAPACITY_BYTES)
}

/**
 * Returns the position below which automatic truncation removes log entries. The entries from `firstSeq` (the
 * start of the log) up to `checkpointSeq` are removable, because a checkpoint covers them. The newest quarter
 * of these entries is kept for lagging replicas. Returns 0 if no entry is removable.
 */
export function automaticTruncationPositionOf(checkpointSeq: number, firstSeq: number): number {
  if (checkpointSeq <= firstSeq) return 0
  return Math.floor(checkpointSeq - RETAINED_FRACTION * (checkpointSeq - firstSeq))
}

/**
 * Throws TypeError unless `entries` is a non-negative integer. `entries` is the truncation margin: the number
 * of extra log entries to keep before a checkpoint. A negative margin would remove entries that no checkpoint
 * covers.
 */
export function checkTruncationMargin(entries: number): void {
  if (!Number.isSafeInteger(entries) || entries < 0)
    throw new TypeError(
      `The truncation margin (the number of extra log entries to keep) must be a non-negative integer; got ${entries}.`,
    )
}
