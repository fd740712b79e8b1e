import type { ActorRow } from "@lockstep/actor"
import { Malformed, SessionId } from "@lockstep/core"

/**
 * Returns the id of an actor's row in a checkpoint. A NUL character separates the type from the key. This is
 * unambiguous, because only the key can contain NUL and it comes last.
 */
export function actorRowId(type: string, key: string): string {
  return actorRowIdPrefix(type) + key
}

/** Returns the prefix shared by the row ids of all actors of a type. The key follows it. */
export function actorRowIdPrefix(type: string): string {
  return `${ACTOR}${type}\0`
}

const ACTOR = "actor\0"

/** Whether a row id is an actor's, as opposed to a session's. */
export function isActorRowId(id: string): boolean {
  return id.startsWith(ACTOR)
}

/** Returns a session's row id in a checkpoint. */
export function sessionRowId(session: SessionId): string {
  return `session\0${session}`
}

/** Parses an actor's row. Returns undefined for other rows. */
export function parseActorRow(id: string, bytes: Uint8Array): ActorRow | undefined {
  if (!isActorRowId(id)) return undefined
  const end = id.indexOf("\0", ACTOR.length)
  if (end < 0) throw new Malformed("the storage id of an actor is missing the actor's key")
  return { type: id.slice(ACTOR.length, end), key: id.slice(end + 1), bytes }
}

/** Returns the error for an actor whose row on disk does not match the checkpoint's digest. */
export function damagedRowError(id: string): Malformed {
  const [, type, ...parts] = id.split("\0")
  const key = parts.join("\0")
  return new Malformed(`the stored state of actor ${type}(${JSON.stringify(key)}) is damaged`)
}

/** Parses a session's row id. Throws Malformed for other ids. */
export function parseSessionRowId(id: string): SessionId {
  const [kind, number] = id.split("\0")
  if (kind !== "session")
    throw new Malformed(`the checkpoint contains an invalid row id ${JSON.stringify(id)}`)
  return SessionId(Number(number))
}
