import type { ReplicaId } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { type ClassShape, isClassShapeArray } from "../classes/class-shape.ts"

/** The classes that a replica has hosted in a group. */
export interface History {
  /** Oldest first. */
  readonly shapes: ReadonlyArray<ClassShape>
  /** The classes of the last build, including the outbox. Empty in the history of an earlier version of Lockstep. */
  readonly hosted: ReadonlyArray<string>
  /** The classes that have left the group, and have not returned. Their rows may remain. */
  readonly removed: ReadonlyArray<string>
}

/** A replica, and the group in which it asks or answers. */
export interface GroupMember {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly replica: ReplicaId
}

const FORMAT = 1
/** How long a starting replica waits for a peer that is connected but does not reply. */
const PEER_TIMEOUT_MS = 1000

/** Returns the histories of the group's other voters that are running, by their names. */
export async function askForHistories({
  connection,
  group,
  replica,
}: GroupMember): Promise<ReadonlyMap<string, History>> {
  const histories = new Map<string, History>()
  const pending = new Set<string>(group.rosters.flatMap(({ voters }) => voters))
  pending.delete(replica)
  if (pending.size === 0) return histories
  const { promise, resolve } = Promise.withResolvers<void>()
  const unsubscribe = connection.subscribe(replySubject(group.group, replica, "*"), (subject, bytes) => {
    const history = pending.delete(senderOf(subject)) ? decodeHistory(bytes, group) : undefined
    if (history !== undefined) histories.set(senderOf(subject), history)
    if (pending.size === 0) resolve()
  })
  // With a reply subject, the server immediately sends an empty "no responders" message for a peer that is
  // not running.
  for (const peer of pending)
    connection.nats.publish(requestSubject(group.group, peer, replica), undefined, {
      reply: replySubject(group.group, replica, peer),
    })
  const timer = setTimeout(resolve, PEER_TIMEOUT_MS)
  await promise
  clearTimeout(timer)
  unsubscribe()
  return histories
}

/** Answers the peers' requests with an encoded history, until the connection closes. */
export function serveHistory({ connection, group, replica }: GroupMember, text: string): void {
  const bytes = Buffer.from(text)
  connection.subscribe(requestSubject(group.group, replica, "*"), (subject) => {
    if (bytes.length <= (connection.nats.info?.max_payload ?? 0) && !connection.nats.isDraining())
      connection.publishUnlessCongested(replySubject(group.group, senderOf(subject), replica), bytes)
  })
}

export function encodeHistory(history: History, { logIds }: GroupDescriptor): string {
  return `${JSON.stringify({ format: FORMAT, logId: logIds[0], ...history })}\n`
}

/** Returns undefined if the history is corrupt, or if it belongs to an earlier group that had the same name. */
export function decodeHistory(bytes: Uint8Array, { logIds }: GroupDescriptor): History | undefined {
  try {
    const { format, logId, shapes, hosted, removed }: Record<string, unknown> = JSON.parse(
      Buffer.from(bytes).toString(),
    )
    if (format !== FORMAT || logId !== logIds[0] || !isClassShapeArray(shapes)) return undefined
    return { shapes, hosted: namesIn(hosted), removed: namesIn(removed) }
  } catch {
    return undefined
  }
}

export function namesIn(value: unknown): ReadonlyArray<string> {
  return Array.isArray(value) ? value.map(String) : []
}

// Both subjects have the form of checkpoint transfers, which the server permissions of every version allow.

function requestSubject(group: string, to: string, from: string): string {
  return `transfer.${group}.ask-shapes.${to}.${from}`
}

function replySubject(group: string, to: string, from: string): string {
  return `transfer.${group}.shapes.${to}.${from}`
}

function senderOf(subject: string): string {
  return subject.slice(subject.lastIndexOf(".") + 1)
}
