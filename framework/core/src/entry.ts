/**
 * One entry of a partition's ordered log. JetStream's consensus ensures that every replica sees the same
 * bytes at the same position (`seq`). The entry omits NATS message headers, because the server may rewrite
 * them.
 */
export interface Entry {
  /** The position in the log, starting at 1, without gaps. */
  readonly seq: number
  /** The log leader's clock when it stored the entry, in nanoseconds since the Unix epoch. Not monotonic. */
  readonly timeNs: bigint
  /**
   * The entry's author, taken from the end of its NATS subject: `client.<id>`, `replica.<id>` or `operator`.
   *
   * If the group does not use signatures, only NATS publish permissions prevent a writer from impersonating
   * another. If the group uses signatures and this author did not sign the entry, the reader replaces the
   * payload with empty bytes.
   */
  readonly source: string
  readonly payload: Uint8Array
}
