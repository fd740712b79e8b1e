/** The start of the id of every actor's row in a checkpoint. */
export const ACTOR_ROW_PREFIX = "actor\0"

/**
 * Returns the id of an actor's row in a checkpoint. A NUL character separates the type from the key. This is
 * unambiguous, because only the key can contain NUL and it comes last.
 */
export function actorRowId(type: string, key: string): string {
  return actorRowIdPrefix(type) + key
}

/** Returns the prefix shared by the row ids of all actors of a type. The key follows it. */
export function actorRowIdPrefix(type: string): string {
  return `${ACTOR_ROW_PREFIX}${type}\0`
}

/** The inverse of {@link actorRowId}. Returns undefined if the id has no key. */
export function parseActorRowId(id: string): { readonly type: string; readonly key: string } | undefined {
  const end = id.indexOf("\0", ACTOR_ROW_PREFIX.length)
  return end < 0 ? undefined : { type: id.slice(ACTOR_ROW_PREFIX.length, end), key: id.slice(end + 1) }
}
