import { existsSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import {
  type ActorClass,
  type ActorDefinition,
  checkRowVersion,
  classVersionsOf,
  OUTBOX_CLASS,
  WrongBuild,
} from "@lockstep/actor"
import { type Build, type Digest, repeatsBuild, type ReplicaId } from "@lockstep/core"
import {
  type AcceptedRisk,
  type Connection,
  type Environment,
  type GroupDescriptor,
  REPLACING_LOG_PREFIX,
} from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import {
  isClassShapeArray,
  checkClassShapes,
  checkReturningClass,
  checkStoredFields,
  type ClassShape,
  crdtStateAdapterOf,
  classShapeOf,
} from "../classes/class-shape.ts"
import {
  countClassData,
  type PartitionData,
  readKeys,
  removalErrorOf,
  removalRefusalOf,
  storedShapesOf,
} from "../classes/class-data.ts"
import { replaceFileAtomically } from "../storage/synced.ts"
import { runAtOnce } from "../timing/time-slicer.ts"
import { createPrivateFolder } from "../storage/private-files.ts"
import { isReplicationMode } from "../classes/hosting.ts"

/** A replica that is about to start in a group. */
export interface StartingReplica {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly replica: ReplicaId
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly build: Build
  readonly environment: Environment
  readonly options: {
    readonly actors: ReadonlyArray<ActorClass>
    /** The classes of all groups. */
    readonly project: ReadonlyArray<ActorClass>
    readonly dataDir?: string
    readonly accept?: ReadonlyArray<AcceptedRisk>
  }
}

interface History {
  /** Oldest first. */
  readonly shapes: ReadonlyArray<ClassShape>
  /** The classes of the last build, including the outbox. Empty in the history of an earlier version of Lockstep. */
  readonly hosted: ReadonlyArray<string>
  /** The classes that have left the group, and have not returned. Their rows may remain. */
  readonly removed: ReadonlyArray<string>
  /** The `code` of the build that has run under each set of class versions. Only erasure-coded groups record it. */
  readonly codes?: Readonly<Record<string, Digest>> | undefined
}

/** The partitions of a replica that has opened them, and has not yet read its log or heard from a peer. */
export interface OpenedPartitions {
  readonly statuses: ReadonlyArray<ReplicaStatus>
  /** Reads the partitions' disks. Called only if a class leaves or arrives, and after a restore. */
  readonly readData: () => ReadonlyArray<PartitionData>
}

const FORMAT = 1
/** How long a starting replica waits for a peer that is connected but does not reply. */
const PEER_TIMEOUT_MS = 1000

/**
 * The classes that a replica has hosted so far, with their versions and fields ("shapes"). The history is stored in
 * a file in the replica's `dataDir`. A replica without that file fetches the history from its peers.
 */
export class ClassShapeHistory {
  readonly #replica: StartingReplica
  #shapes: History["shapes"]
  readonly #codes: History["codes"]
  /** The classes of this build, including the outbox. */
  readonly #hosted: ReadonlyArray<string>
  /** The classes that the last build had, and this build lacks. */
  readonly #leaving: ReadonlyArray<string>
  /** The classes that were removed before this build. */
  readonly #absent: ReadonlyArray<string>
  /** The classes that this build adds, or brings back. A history may not know that a class was here before. */
  readonly #arriving: ReadonlyArray<ActorDefinition>
  /** The state machine classes at the first start after a restore. Any of them may return with this build. */
  readonly #restored: ReadonlyArray<ActorDefinition>

  private constructor(replica: StartingReplica, histories: ReadonlyArray<History>) {
    this.#replica = replica
    this.#shapes = histories.flatMap(({ shapes }) => shapes)
    this.#codes = checkedCodesOf(replica, histories[0]?.codes)
    this.#hosted = [...classVersionsOf(replica.definitions).keys()]
    const leaving = this.#notHosted(histories.flatMap(({ hosted }) => hosted))
    this.#arriving = [...replica.definitions.values()].filter(({ type }) =>
      histories.some(({ hosted }) => hosted.length > 0 && !hosted.includes(type)),
    )
    // The outbox leaves only together with a class. The modes refuse a class that merely turns messaging off.
    this.#leaving = leaving.some((type) => type !== OUTBOX_CLASS.type) ? leaving : []
    // A backup holds the rows of removed classes, but not their names.
    const isRestored = histories.length === 0 && replica.group.logIds[0]?.startsWith(REPLACING_LOG_PREFIX)
    this.#restored = isRestored
      ? [...replica.definitions.values()].filter(({ mode }) => mode.traits.executes === "all")
      : []
    this.#absent = isRestored ? [OUTBOX_CLASS.type] : histories.flatMap(({ removed }) => removed)
  }

  /**
   * Loads the history of class versions and fields, and checks the replica's current classes against it.
   * Rejects with WrongBuild if those classes would misread the actors that the group has stored. Writes
   * nothing to disk.
   */
  static async check(replica: StartingReplica): Promise<ClassShapeHistory> {
    const stored = read(replica)
    const histories = stored === undefined ? await fetchPeerHistories(replica) : [stored]
    for (const { shapes, removed } of histories)
      checkClassShapes(
        [...replica.definitions.values()].filter(({ type }) => !removed.includes(type)),
        shapes,
      )
    return new ClassShapeHistory(replica, histories)
  }

  /** The classes that the replica has hosted and no longer does, including the outbox. */
  get removed(): ReadonlyArray<string> {
    return this.#notHosted([...this.#absent, ...this.#leaving])
  }

  get removedShapes(): ReadonlyArray<ClassShape> {
    return this.#shapes.filter(({ type }) => !this.#hosted.includes(type))
  }

  /**
   * Adds the current classes to the history. Then persists the history, and starts serving it to peers.
   *
   * First checks the stored data, and throws WrongBuild if a class with data would leave, or if a class cannot read
   * its actors. The latter is unknown for a class that returns, and for a class with CRDTs that has no history.
   */
  commit({ statuses, readData }: OpenedPartitions): void {
    if (statuses.some(({ lostLog }) => lostLog !== undefined)) return // leave the dataDir untouched
    const { connection, group, replica, definitions } = this.#replica
    const partitions =
      this.#arriving.length + this.#leaving.length + this.#restored.length > 0 ? readData() : []
    this.#checkLeaving(partitions)
    for (const definition of this.#arriving) this.#admitArriving(definition, partitions)
    for (const definition of this.#restored)
      checkStoredFields(definition, runAtOnce(storedShapesOf(definition.type, partitions)))
    for (const [type, definition] of definitions)
      if (!this.#shapes.some((shape) => shape.type === type))
        crdtStateAdapterOf(definition)?.checkStored?.(definition, documentsOf(type, statuses))
    const shapes = withoutRepeats([...this.#shapes, ...Array.from(definitions.values(), classShapeOf)])
    const history: History = { shapes, hosted: this.#hosted, removed: this.removed, codes: this.#codes }
    const text = `${JSON.stringify({ format: FORMAT, logId: group.logIds[0], ...history })}\n`
    const file = fileOf(this.#replica)
    if (file !== undefined && !(existsSync(file) && readFileSync(file, "utf8") === text)) {
      createPrivateFolder(dirname(file))
      replaceFileAtomically(file, text)
    }
    if (!trustsPeers(this.#replica)) return
    const bytes = Buffer.from(text)
    connection.subscribe(requestSubject(group.group, replica, "*"), (subject) => {
      if (bytes.length <= (connection.nats.info?.max_payload ?? 0) && !connection.nats.isDraining())
        connection.publishUnlessCongested(replySubject(group.group, senderOf(subject), replica), bytes)
    })
  }

  #checkLeaving(partitions: ReadonlyArray<PartitionData>): void {
    const { group, options } = this.#replica
    if (options.accept?.includes("removed-class-data") === true) return
    const data = this.#leaving.map((type) => runAtOnce(countClassData(type, partitions)))
    const refusal = removalRefusalOf(data, { group: group.group, project: options.project })
    if (refusal !== undefined) throw removalErrorOf(refusal)
  }

  /** A class that has left no actor begins a new history, and may have any version and fields. */
  #admitArriving(definition: ActorDefinition, partitions: ReadonlyArray<PartitionData>): void {
    const { type } = definition
    // A replica that stores shards cannot count its actors.
    if (
      partitions.length > 0 &&
      partitions.every(({ actors }) => runAtOnce(readKeys(actors, type, 1)).length === 0)
    ) {
      this.#shapes = this.#shapes.filter((shape) => shape.type !== type)
      return
    }
    checkReturningClass(definition, {
      history: this.#shapes,
      stored: runAtOnce(storedShapesOf(type, partitions)),
    })
    if (definition.mode.traits.executes !== "all") return
    // A state machine loads the rows only when its build takes over, which is too late to refuse.
    for (const { actors } of partitions)
      for (const key of runAtOnce(readKeys(actors, type))) {
        const row = actors.read(type, key)
        if (row instanceof Uint8Array) checkRowVersion(definition, row)
      }
  }

  #notHosted(types: ReadonlyArray<string>): ReadonlyArray<string> {
    return [...new Set(types)].filter((type) => !this.#hosted.includes(type))
  }
}

/**
 * Adds the build of a replica with erasure-coded checkpoints to the recorded ones. In production, throws WrongBuild if
 * other code has run under the same class versions. Such a group's log names no builds, so this code would execute the old
 * entries again. The protocol itself keeps other class versions waiting for `upgradeSchema()`.
 */
function checkedCodesOf(
  { definitions, build, environment, group }: StartingReplica,
  codes: History["codes"],
): History["codes"] {
  const [first] = definitions.values()
  if (first === undefined || !isReplicationMode(first.mode) || first.mode.storage !== "shards")
    return undefined
  const versions = [...build.classes].map(([type, { version }]) => `${type}@${version}`).join(" ")
  const code = codes?.[versions] ?? build.code
  if (environment === "development" || code === build.code || repeatsBuild(build, { ...build, code }))
    return { ...codes, [versions]: build.code }
  throw new WrongBuild(
    first.type,
    {
      sentence: `group ${group.group} has erasure-coded checkpoints, and has run other code, packages or variables under the same class versions. This build would execute old log entries again, and could change their results`,
    },
    "start the previous build. To deploy this one, raise the version of a class, and call upgradeSchema() first (docs/reference/rules/builds.md#choosing-the-cutover-yourself)",
  )
}

function* documentsOf(type: string, partitions: ReadonlyArray<ReplicaStatus>): Iterable<Uint8Array> {
  for (const { documents } of partitions) yield* documents?.(type) ?? []
}

/**
 * Removes duplicates from a history of class shapes (versions and fields), keeping the last occurrence of
 * each.
 */
function withoutRepeats(history: History["shapes"]): History["shapes"] {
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
    const history = pending.delete(senderOf(subject)) ? decode(bytes, asking) : undefined
    if (history !== undefined) histories.push(history)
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
    const { format, logId, shapes, hosted, removed, codes }: Record<string, unknown> = JSON.parse(
      Buffer.from(bytes).toString(),
    )
    if (format !== FORMAT || logId !== group.logIds[0] || !isClassShapeArray(shapes)) return undefined
    const known = codes as History["codes"] // a wrong value differs from every build
    return { shapes, hosted: namesIn(hosted), removed: namesIn(removed), codes: known }
  } catch {
    return undefined
  }
}

export function namesIn(value: unknown): ReadonlyArray<string> {
  return Array.isArray(value) ? value.map(String) : []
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
