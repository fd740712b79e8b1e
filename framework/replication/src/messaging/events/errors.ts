/**
 * Events after the cursor have been trimmed, because they were too old or exceeded the size limit.
 *
 * Effect: The subscription has ended. It has skipped no event.
 *
 * Remedy: Rebuild the reader's data from the actors, or accept the gap and read on from `"oldest"`. To prevent
 * this, raise the limits `eventRetentionMs` and `eventBytes`.
 */
export class CursorExpired extends Error {
  readonly _tag = "CursorExpired"
  override readonly name = "CursorExpired"
  /** The name of the class whose events were read. */
  readonly type: string
  /** The partition that no longer keeps the events. */
  readonly partition: number

  constructor({ type, partition }: { readonly type: string; readonly partition: number }) {
    super(
      `Partition ${partition} has trimmed events of ${type} that come after the cursor. The subscription has ended, and has skipped nothing. Rebuild your data from the actors, or accept the gap and subscribe with after: "oldest".`,
    )
    this.type = type
    this.partition = partition
  }
}

/**
 * The cursor belongs to a history that the group does not have. The group was restored from an older backup or
 * was created again, or the cursor is from another group.
 *
 * Effect: The subscription has ended. The reader may have seen events of commands that are now lost.
 *
 * Remedy: Discard the data that was derived from the events. Rebuild it from the actors, or from `"oldest"`.
 */
export class CursorDiverged extends Error {
  readonly _tag = "CursorDiverged"
  override readonly name = "CursorDiverged"
  /** The name of the class whose events were read. */
  readonly type: string
  /** The partition whose history differs. */
  readonly partition: number

  constructor({ type, partition }: { readonly type: string; readonly partition: number }) {
    super(
      `The cursor is not part of the history of ${type} in partition ${partition}: the group was restored or created again, or the cursor is from another group. The subscription has ended. Discard the data that you derived from the events, and rebuild it from the actors or with after: "oldest".`,
    )
    this.type = type
    this.partition = partition
  }
}
