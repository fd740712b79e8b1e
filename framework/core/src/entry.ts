/**
 * One entry of an ordered log. The log's consensus ensures that every replica sees the same bytes at the same
 * seq. Message headers are excluded, because the server may rewrite them.
 */
export interface Entry {
  /** The position in the log, starting at 1, without gaps. */
  readonly seq: number
  /** The log leader's clock when it stored the entry, in nanoseconds since the Unix epoch. Not monotonic. */
  readonly timeNs: bigint
  /**
   * The entry's author, taken from the end of its NATS subject: `client.<id>`, `replica.<id>` or `operator`.
   * Without signatures, only the NATS servers' publish permissions prevent a false author. In a group that
   * requires signatures, an entry that this author did not sign has its payload replaced by empty bytes.
   */
  readonly source: string
  readonly payload: Uint8Array
}
