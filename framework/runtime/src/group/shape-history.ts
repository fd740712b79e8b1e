import { existsSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import {
  type ActorClass,
  type ActorDefinition,
  checkRowVersion,
  classVersionsOf,
  OUTBOX_CLASS,
} from "@lockstep/actor"
import { type AcceptedRisk, REPLACING_LOG_PREFIX } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import {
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
import { encodeJsonFile, readJsonFile } from "../storage/json-file.ts"
import { replaceFileAtomically } from "../storage/synced.ts"
import { runAtOnce } from "../timing/time-slicer.ts"
import { createPrivateFolder } from "../storage/private-files.ts"
import { isReplicationMode } from "../classes/hosting.ts"
import { agreeOnItems } from "../control/agree.ts"
import {
  askForHistories,
  decodeHistory,
  encodeHistory,
  type GroupMember,
  type History,
  serveHistory,
} from "./history-exchange.ts"

/** A replica that is about to start in a group. */
export interface StartingReplica extends GroupMember {
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly options: {
    readonly actors: ReadonlyArray<ActorClass>
    /** The classes of all groups. */
    readonly project: ReadonlyArray<ActorClass>
    readonly dataDir?: string
    readonly accept?: ReadonlyArray<AcceptedRisk>
  }
}

/** The partitions of a replica that has opened them, and has not yet read its log or heard from a peer. */
export interface OpenedPartitions {
  readonly statuses: ReadonlyArray<ReplicaStatus>
  /** Reads the partitions' disks. Called only if a class leaves or arrives, and after a restore. */
  readonly readData: () => ReadonlyArray<PartitionData>
}

/**
 * The classes that a replica has hosted so far, with their versions and fields ("shapes"). The history is stored in
 * a file in the replica's `dataDir`. A replica without that file fetches the history from its peers.
 */
export class ClassShapeHistory {
  readonly #replica: StartingReplica
  #shapes: History["shapes"]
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
    const histories = stored === undefined ? await learnFromPeers(replica) : [stored]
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
    const { group, definitions } = this.#replica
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
    const history: History = { shapes, hosted: this.#hosted, removed: this.removed }
    const text = encodeHistory(history, group)
    const file = fileOf(this.#replica)
    const stored = encodeJsonFile(JSON.parse(text))
    if (file !== undefined && !(existsSync(file) && readFileSync(file, "utf8") === stored)) {
      createPrivateFolder(dirname(file))
      replaceFileAtomically(file, stored)
    }
    serveHistory(this.#replica, text)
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
  const fields = file === undefined ? undefined : readJsonFile(file)
  return fields && decodeHistory(Buffer.from(JSON.stringify(fields)), replica.group)
}

/**
 * Asks the peers for their histories. Where replicas vote, a peer may be faulty, and a false history could prevent this
 * replica from starting. There, only what a quorum says counts.
 */
async function learnFromPeers(asking: StartingReplica): Promise<ReadonlyArray<History>> {
  const answers = await askForHistories(asking)
  const modes = Array.from(asking.definitions.values(), ({ mode }) => mode).filter(isReplicationMode)
  const quorum = Math.max(...modes.map((mode) => (mode.traits.decides === "votes" ? mode.quorum : 1)))
  if (quorum <= 1) return [...answers.values()]
  if (answers.size < quorum) return []
  const agreed = <Item>(itemsOf: (history: History) => ReadonlyArray<Item>): ReadonlyArray<Item> =>
    agreeOnItems(answers, quorum, { itemsOf, keyOf: JSON.stringify }).map(({ first }) => first)
  return [
    {
      shapes: agreed((one) => one.shapes),
      hosted: agreed((one) => one.hosted),
      removed: agreed((one) => one.removed),
    },
  ]
}

function fileOf({ options: { dataDir }, group, replica }: StartingReplica): string | undefined {
  return dataDir === undefined ? undefined : join(dataDir, `${group.group}-${replica}.shapes`)
}
