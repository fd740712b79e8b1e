import { defineActor, WrongBuild, OUTBOX_CLASS, parseActorRowId } from "@lockstep/actor"
import { GroupName, OPERATOR_SOURCE, Partition, partitionOf, tagOf } from "@lockstep/core"
import {
  append,
  type Connection,
  createSeedStream,
  type LogOrigin,
  originFromMetadata,
  purgeSeeds,
  readSeedStart,
  readStreamInfo,
  seedStreamName,
  streamName,
  readGroupLogs,
  tagsObstacleOf,
} from "@lockstep/nats"
import { lockOperation, SeedWriter } from "@lockstep/operator"
import type { StreamChange } from "@lockstep/operator/readers"
import { encodeCheckpointRequest, decodeBucket } from "@lockstep/replication"
import { checkClassShapes, possibleGroupsOf, type SnapshotRecord } from "@lockstep/runtime"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import { createLogs } from "../apply/logs.ts"
import type { ArchivedGroup } from "../backup/archive.ts"
import { reservationsOf } from "../deployment/room.ts"
import { describeClasses, findFaultToleranceGaps } from "../project/classes.ts"
import { hasMessaging } from "../manifest/links.ts"
import { manifestOfGroup } from "../manifest/manifest.ts"
import type { Project, ProjectGroup } from "../project/project.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { planReplacement, refusal } from "./replacement.ts"

/** One group that a restore creates. An interrupted restore may have left some of its logs. */
export class RestoreTarget {
  readonly saved: ArchivedGroup
  readonly group: ProjectGroup
  readonly #connection: Connection
  readonly #source: string
  /** The origin of each partition that has its log or its seed. */
  readonly #origins: Array<LogOrigin | undefined>
  /** True if an earlier restore from the same source has finished, and the replicas have taken it up. */
  readonly isInUse: boolean
  /** True if a log of the group has yet to be created. */
  readonly isNew: boolean
  /** True if the servers have logs of the group, which the restore deletes. */
  readonly isReplacing: boolean
  /** The names of those logs, the first one first. */
  readonly deleted: ReadonlyArray<string>

  /**
   * Checks that the project can host the saved group, and that the servers hold no other data of that group
   * unless `mayReplace`. Changes nothing. Throws a `Failure`.
   */
  static async check(
    connection: Connection,
    project: Project,
    from: { readonly saved: ArchivedGroup; readonly source: string; readonly mayReplace?: boolean },
  ): Promise<RestoreTarget> {
    const { saved, source } = from
    const [group, name] = [matchProject(project, saved), GroupName(saved.group)]
    const all = await Promise.all(
      Array.from({ length: group.manifest.partitions }, (_, index) =>
        readStreamInfo(connection, streamName(name, Partition(index))),
      ),
    )
    const logs = all.slice(0, saved.partitions) // a later split has added the others
    if (from.mayReplace === true && all.some((log) => log !== undefined)) {
      const { deleted, log } = await planReplacement(connection, group.manifest)
      const origins = logs.map(() => undefined)
      return new RestoreTarget(connection, {
        saved,
        source,
        group: { ...group, manifest: { ...group.manifest, log } },
        origins,
        isInUse: false,
        deleted,
      })
    }
    const origins = logs.map((log) => originFromMetadata(log?.config.metadata))
    const isReleased =
      origins.some((origin) => origin?.seed) && (await readSeedStart(connection, name)) === undefined
    const isOurs = (logs.includes(undefined) ? all : logs).every(
      (log, index) => log === undefined || origins[index]?.source === source,
    )
    if (!isOurs || (isReleased && logs.includes(undefined)))
      throw refusal(
        logs.includes(undefined)
          ? `the servers still hold some of the logs of group ${name}.`
          : `group ${name} already exists on the servers.`,
        `to lose what it has acknowledged since a backup, run lockstep restore FILE --group ${name} --replace. Or select other groups with --group`,
      )
    return new RestoreTarget(connection, {
      saved,
      source,
      group,
      origins,
      isInUse: isReleased,
      deleted: [],
    })
  }

  private constructor(
    connection: Connection,
    parts: Pick<RestoreTarget, "saved" | "group" | "isInUse" | "deleted"> & {
      readonly source: string
      readonly origins: Array<LogOrigin | undefined>
    },
  ) {
    this.#connection = connection
    this.saved = parts.saved
    this.group = parts.group
    this.isInUse = parts.isInUse
    this.isReplacing = parts.deleted.length > 0
    this.deleted = parts.deleted
    this.isNew = parts.origins.includes(undefined)
    this.#source = parts.source
    this.#origins = parts.origins
  }

  get name(): GroupName {
    return GroupName(this.saved.group)
  }

  get description(): string {
    const { time, partitions } = this.saved
    const count = this.isSmaller ? `, with ${formatCountOf(partitions, "partition")}` : ""
    return `restore group ${this.name} as of ${time}${count}${this.isReplacing ? ", in place of its present state" : ""}`
  }

  /** True if the group was saved before a split, which `lockstep apply` repeats. */
  get isSmaller(): boolean {
    return this.saved.partitions < this.group.manifest.partitions
  }

  /** Returns the changes on the servers, for a saved state of this size. */
  changesOf(bytes: number): ReadonlyArray<StreamChange> {
    const { manifest } = this.group
    return [
      ...this.deleted.map((stream) => ({ _tag: "Delete", stream }) as const),
      { _tag: "Seed", stream: seedStreamName(this.name), copies: manifest.log.copies, bytes },
      ...reservationsOf(manifest, this.saved.partitions),
    ]
  }

  /** Creates the seed stream, and keeps other restores out until disposal. Throws a `Failure` if one is running. */
  async begin(): Promise<Disposable> {
    await createSeedStream(this.#connection, this.name, this.group.manifest.log.copies)
    const lock = await lockOperation(this.#connection, this.name, "restoring")
    if (lock !== undefined) return lock
    throw refusal(`another restore of group ${this.name} is running.`, "wait for its end")
  }

  /** Frees the storage of a restore that has failed, unless a log may refer to its seeds. */
  async discardSeeds(): Promise<void> {
    const logs = [...(await readGroupLogs(this.#connection, this.name)).values()]
    if (logs.every(({ config }) => originFromMetadata(config.metadata) === undefined))
      await purgeSeeds(this.#connection, this.name)
  }

  /** Removes the seeds of an earlier attempt, unless a log refers to them. */
  async purgeUnusedSeeds(): Promise<void> {
    if (this.#origins.every((origin) => origin === undefined)) await purgeSeeds(this.#connection, this.name)
  }

  /** Returns a writer for the partition's seed, or undefined if the partition has its log already. */
  seedWriterOf(partition: number): (Pick<SeedWriter, "add"> & { end(): Promise<void> }) | undefined {
    if (this.#origins[partition] !== undefined) return undefined
    const writer = new SeedWriter(this.#connection, this.name, this.group.classes.mode)
    return {
      add: (record) => {
        this.#checkTags(partition, record)
        return writer.add(record)
      },
      end: async () => void (this.#origins[partition] = { source: this.#source, ...(await writer.end()) }),
    }
  }

  /** Creates the logs. From then on, replicas install the seeds. */
  async create(): Promise<void> {
    const { authority, checkpointEveryBatches, partitions } = this.saved
    const origins = this.#origins.map((origin, index) => {
      if (origin === undefined) throw new Error(`partition ${index} of group ${this.name} has no saved state`)
      return origin
    })
    const signed = authority !== undefined
    const group = { ...this.group, manifest: { ...this.group.manifest, partitions } }
    await createLogs(this.#connection, group, { origins, signed, checkpointEveryBatches })
    // Replicas start after a log's first entry. A state machine certifies its state at the second.
    const entries = this.group.classes.mode.traits.decides === "votes" ? 2 : 1
    for (const [index, { firstSeq }] of origins.entries())
      for (let left = firstSeq === undefined ? 0 : entries; left > 0; left--) await this.#appendRequest(index)
  }

  /** Throws a `Failure` if callers would not find an actor. The replicas' files do not record the setting `tags`. */
  #checkTags(partition: number, record: SnapshotRecord): void {
    const [{ manifest }, { partitions }] = [this.group, this.saved]
    if (record._tag !== "Bucket" || partitions === 1) return
    for (const [id] of decodeBucket(record.bytes, record.index)) {
      const actor = parseActorRowId(id)
      if (actor === undefined || actor.type === OUTBOX_CLASS.type || tagOf(actor.key) === undefined) continue
      if (partitionOf(actor, { partitions, tags: manifest.tags }) !== partition)
        throw new Failure(
          "refused",
          `${manifest.placeOf("tags")}: the actors of group ${this.name} were placed with tags: ${!manifest.tags}. Its logs were not created.`,
          `set tags: ${!manifest.tags} in the manifest, and run the same command again`,
        )
    }
  }

  async #appendRequest(partition: number): Promise<void> {
    const log = { group: this.name, partition: Partition(partition), writer: OPERATOR_SOURCE } as const
    for (let left = APPEND_ATTEMPTS_MAX; ; left--) {
      const result = await append(this.#connection, log, encodeCheckpointRequest())
      if (result._tag === "Appended") return
      if (left === 1) throw new Error(result.detail)
      await new Promise((resolve) => setTimeout(resolve, 200))
    }
  }
}

const APPEND_ATTEMPTS_MAX = 10

/** Finds the saved group's settings and classes in the project. Throws a `Failure` if they do not fit. */
function matchProject(project: Project, saved: ArchivedGroup): ProjectGroup {
  const { group, mode, shapes, partitions } = saved
  const possible = possibleGroupsOf(project.actors, project.manifest.group)
  const candidates = possible.get(group)
  if (candidates === undefined)
    throw refusal(
      `the saved group ${group} is not a group of this project.`,
      "use the manifest and the classes of the project that the group belongs to, or select other groups with --group",
    )
  const actors = shapes.map(({ type }) => {
    const found = candidates.find(
      (one) => defineActor(one).type === type && defineActor(one).mode.kind === mode,
    )
    if (found !== undefined) return found
    throw refusal(
      `group ${group} was saved with the ${mode} class ${type}, which this project does not have in that group.`,
      "restore with the code that the group ran, and upgrade afterwards",
    )
  })
  checkReadable(group, actors, shapes)
  if (saved.messaging === true && !hasMessaging(actors))
    throw refusal(
      `group ${group} was saved with its messages, timers and events, but none of its classes here has \`messaging: true\`.`,
      "restore with the code that the group ran",
    )
  const matched = { manifest: manifestOfGroup(project.manifest, group), classes: describeClasses(actors) }
  const maySplit = matched.classes.mode.restore?.inherit !== undefined
  if (maySplit ? matched.manifest.partitions % partitions !== 0 : matched.manifest.partitions !== partitions)
    throw refusal(
      `${matched.manifest.placeOf("partitions")}: group ${group} was saved with ${partitions} partitions, but the manifest gives it ${matched.manifest.partitions}.`,
      `set partitions: ${partitions}${maySplit ? ", or a multiple," : ""} in the manifest`,
    )
  const obstacle = tagsObstacleOf(saved, matched.manifest)
  if (obstacle !== undefined)
    throw refusal(
      `${matched.manifest.placeOf("tags")}: group ${group} was saved with tags: ${saved.tags === true}, and ${obstacle}.`,
      `set tags: ${saved.tags === true} in the manifest`,
    )
  throwIfManifestErrors(findFaultToleranceGaps(matched.manifest, matched.classes))
  return matched
}

function checkReadable(group: string, actors: Project["actors"], shapes: ArchivedGroup["shapes"]): void {
  const definitions = actors.map(defineActor)
  const next = "restore with the code that the group ran, and upgrade afterwards"
  const older = definitions.find(({ version }, index) => version < (shapes[index]?.version ?? 0))
  if (older !== undefined)
    throw refusal(`group ${group} was saved with a later version of class ${older.type}.`, next)
  try {
    checkClassShapes(definitions, shapes)
  } catch (cause) {
    if (!(cause instanceof WrongBuild)) throw cause
    throw refusal(`this project's classes would misread the actors of group ${group}: ${cause.message}`, next)
  }
}
