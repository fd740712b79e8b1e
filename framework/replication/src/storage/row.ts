import { ACTOR_ROW_PREFIX, type ActorRow, actorRowIdPrefix, parseActorRowId } from "@lockstep/actor"
import { Malformed, PAGE_TYPE, parsePageKey, SessionId } from "@lockstep/core"

export { actorRowId, actorRowIdPrefix } from "@lockstep/actor"

/** The id of the row with a state machine's secret. */
export const SECRET_ROW_ID = "secret"

/** Whether a row id is an actor's, as opposed to a session's. */
export function isActorRowId(id: string): boolean {
  return id.startsWith(ACTOR_ROW_PREFIX)
}

export function isPageRowId(id: string): boolean {
  return id.startsWith(PAGE_ROW_PREFIX)
}

const PAGE_ROW_PREFIX = actorRowIdPrefix(PAGE_TYPE)

/** Returns a session's row id in a checkpoint. */
export function sessionRowId(session: SessionId): string {
  return `session\0${session}`
}

/** Parses an actor's row. Returns undefined for other rows. */
export function parseActorRow(id: string, bytes: Uint8Array): ActorRow | undefined {
  if (!isActorRowId(id)) return undefined
  const actor = parseActorRowId(id)
  if (actor === undefined) throw new Malformed("the storage id of an actor is missing the actor's key")
  return { type: actor.type, key: actor.key, bytes }
}

/** Returns the error for an actor whose row on disk does not match the checkpoint's digest. */
export function damagedRowError(id: string): Malformed {
  const [, stored, ...parts] = id.split("\0")
  const { type, key } =
    stored === PAGE_TYPE ? parsePageKey(parts.join("\0")) : { type: stored, key: parts.join("\0") }
  return new Malformed(`the stored state of actor ${type}(${JSON.stringify(key)}) is damaged`)
}

/** Parses a session's row id. Throws Malformed for other ids. */
export function parseSessionRowId(id: string): SessionId {
  const [kind, number] = id.split("\0")
  if (kind !== "session")
    throw new Malformed(`the checkpoint contains an invalid row id ${JSON.stringify(id)}`)
  return SessionId(Number(number))
}
