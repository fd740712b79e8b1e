import { existsSync, mkdirSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { type ActorClass, type ActorDefinition } from "@lockstep/actor"
import { type ReplicaId } from "@lockstep/core"
import { type Connection, type GroupDescriptor } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import {
  isClassShapeArray,
  checkClassShapes,
  type ClassShape,
  crdtStateAdapterOf,
  classShapeOf,
} from "../classes/class-shape.ts"
import { replaceFileAtomically } from "../storage/synced.ts"

/** A replica that is about to start in a group. */
export interface StartingReplica {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly replica: ReplicaId
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly options: { readonly actors: ReadonlyArray<ActorClass>; readonly dataDir?: string }
}

type History = ReadonlyArray<ClassShape>

const FORMAT = 1
/** How long a starting replica waits for a peer that is connected but does not reply. */
const PEER_TIMEOUT_MS = 1000

/**
 * The versions and fields ("shapes") that a replica's actor classes have had so far, oldest first. The
 * history is stored in a file in the replica's `dataDir`. A replica without that file fetches the history
 * from its peers.
 */
export class ClassShapeHistory {
  readonly #replica: StartingReplica
  readonly #shapes: History

  private constructor(replica: StartingReplica, shapes: History) {
    this.#replica = replica
    this.#shapes = shapes
  }

  /**
   * Loads the history of class versions and fields, and checks the replica's current classes against it.
   * Rejects with WrongBuild if those classes would misread the actors that the group has stored. Writes
   * nothing to disk.
   */
  static async check(replica: StartingReplica): Promise<ClassShapeHistory> {
    const definitions = [...replica.definitions.values()]
    const stored = read(replica)
    const histories = stored === undefined ? await fetchPeerHistories(replica) : [stored]
    for (const history of histories) checkClassShapes(definitions, history)
    return new ClassShapeHistory(replica, histories.flat())
  }

  /**
   * Adds the versions and fields of the current actor classes to the history. Then persists the history, and
   * starts serving it to peers. Call this once the partitions are open.
   *
   * If a class stores its state as CRDTs and is not yet in the history, this method first checks that the
   * class can read its stored actors. Throws WrongBuild if the class cannot.
   */
  commit(partitions: ReadonlyArray<ReplicaStatus>): void {
    if (partitions.some(({ lostLog }) => lostLog !== undefined)) return // leave the dataDir untouched
    const { connection, group, replica, definitions } = this.#replica
    for (const [type, definition] of definitions)
      if (!this.#shapes.some((shape) => shape.type === type))
        crdtStateAdapterOf(definition)?.checkStored?.(definition, documentsOf(type, partitions))
    const shapes = withoutRepeats([...this.#shapes, ...Array.from(definitions.values(), classShapeOf)])
    const text = `${JSON.stringify({ format: FORMAT, logId: group.logIds[0], shapes })}\n`
    const file = fileOf(this.#replica)
    if (file !== undefined && !(existsSync(file) && readFileSync(file, "utf8") === text)) {
      mkdirSync(dirname(file), { recursive: true })
      replaceFileAtomically(file, text)
    }
    if (!trustsPeers(this.#replica)) return
    const bytes = Buffer.from(text)
    connection.subscribe(requestSubject(group.group, replica, "*"), (subject) => {
      if (bytes.length <= (connection.nats.info?.max_payload ?? 0) && !connection.nats.isDraining())
        connection.publishUnlessCongested(replySubject(group.group, senderOf(subject), replica), bytes)
    })
  }
}

function* documentsOf(type: string, partitions: ReadonlyArray<ReplicaStatus>): Iterable<Uint8Array> {
  for (const { documents } of partitions) yield* documents?.(type) ?? []
}

/**
 * Removes duplicates from a history of class shapes (versions and fields), keeping the last occurrence of
 * each.
 */
function withoutRepeats(history: History): History {
  const newestFirst = new Map(history.toReversed().map((shape) => [JSON.stringify(shape), shape]))
  return [...newestFirst.values()].toReversed()
}

function read(replica: StartingReplica): History | undefined {
  const file = fileOf(replica)
  if (file === undefined || !existsSync(file)) return undefined
  return decode(readFileSync(file), replica)
}

async function fetchPeerHistories(asking: StartingReplica): Promise<ReadonlyArray<History>> {
  const { connection, group, replica } = asking
  const pending = new Set<string>(group.rosters.flatMap(({ voters }) => voters))
  pending.delete(replica)
  if (pending.size === 0 || !trustsPeers(asking)) return []
  const histories: Array<History> = []
  const { promise, resolve } = Promise.withResolvers<void>()
  const unsubscribe = connection.subscribe(replySubject(group.group, replica, "*"), (subject, bytes) => {
    if (pending.delete(senderOf(subject))) histories.push(decode(bytes, asking) ?? [])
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

/**
 * Parses an encoded history of class versions and fields. Returns undefined if the history is corrupt, or if
 * it belongs to an earlier group that had the same name.
 */
function decode(bytes: Uint8Array, { group }: StartingReplica): History | undefined {
  try {
    const { format, logId, shapes }: Record<string, unknown> = JSON.parse(Buffer.from(bytes).toString())
    return format === FORMAT && logId === group.logIds[0] && isClassShapeArray(shapes) ? shapes : undefined
  } catch {
    return undefined
  }
}

/**
 * Whether this replica accepts the history of class versions and fields from its peers. False in modes in
 * which replicas vote on results. In those modes a peer may be faulty, and a false history could prevent this
 * replica from starting.
 */
function trustsPeers({ definitions }: StartingReplica): boolean {
  return [...definitions.values()].every(({ mode }) => mode.traits.decides !== "votes")
}

function fileOf({ options: { dataDir }, group, replica }: StartingReplica): string | undefined {
  return dataDir === undefined ? undefined : join(dataDir, `${group.group}-${replica}.shapes`)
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
