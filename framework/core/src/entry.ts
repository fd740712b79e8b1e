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
   * The writer, taken from the end of the NATS subject: `client.<id>`, `replica.<id>` or `operator`. Only as
   * trustworthy as the servers' permissions. In a signed group, the payload is empty unless that writer
   * signed it.
   */
  readonly source: string
  readonly payload: Uint8Array
}
