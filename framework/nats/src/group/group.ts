import { randomUUID } from "node:crypto"
import {
  type GroupName,
  Partition,
  ReplicaId,
  type Roster,
  SEMANTICS_VERSION,
  type Partitioning,
  PARTITIONS_MAX,
} from "@lockstep/core"
import type { StreamInfo } from "@nats-io/jetstream"
import { type LogSettingsReconcileOptions, reconcileLogSettings } from "./adjust.ts"
import { isLaterVersion, LOCKSTEP_VERSION, LOCKSTEP_VERSION_MIN } from "./lockstep-version.ts"
import type { Connection } from "../connection/connection.ts"
import {
  type AcceptedRisk,
  checkLogConfig,
  checkLogSizes,
  checkFsyncSettings,
  checkServerVersions,
  type Environment,
  logStreamConfig,
  type LogSettings,
  readFsyncSettings,
} from "./settings.ts"
import { START_MARKERS_ENABLED_METADATA_KEY } from "./first-start.ts"
import {
  INITIAL_REPLICAS_METADATA_KEY,
  initialReplicasOf,
  rosterFromMetadata,
} from "../log/roster-metadata.ts"
import { type LogOrigin, originMetadataOf, REPLACING_LOG_PREFIX } from "./seed.ts"
import { logIdentityMetadata, parseLogIdentity } from "../auth/signed-log.ts"
import { addStream, listStreams, readStreamInfo, PARTITIONS_METADATA_KEY } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"
import { streamName } from "../log/subjects.ts"

/**
 * The group configuration that all clients and replicas must agree on. Stored in the metadata of the group's
 * streams.
 */
export interface GroupDescriptor {
  /** The group's name. */
  readonly group: GroupName
  /** The replicas that the group was created with. */
  readonly replicas: ReadonlyArray<ReplicaId>
  /** The current roster of each partition, as recorded in the metadata of that partition's JetStream stream. */
  readonly rosters: ReadonlyArray<Roster>
  /** Number of partitions. */
  readonly partitions: number
  /** Present once the group has split. */
  readonly splits?: GroupSplits
  /** Present if keys that start with the same `{tag}` share a partition. */
  readonly tags?: true
  /** Present if `createGroup()` has created the group with `environment: "development"`. */
  readonly isDevelopment?: true
  /** The unique id of each partition's log. */
  readonly logIds: ReadonlyArray<string>
  /**
   * For a signed group, the public key of the authority that issues credentials to callers, replicas and
   * operators.
   */
  readonly authority?: string
  /**
   * The version of Lockstep's command execution rules (`SEMANTICS_VERSION`) at the time the group was
   * created. Undefined if that version was below 3, because Lockstep did not record it before 0.1.0.
   */
  readonly semantics?: number
  /** Maximum size of one log entry. */
  readonly entryBytesMax: number
  /** Number of batches between checkpoints. */
  readonly checkpointEveryBatches: number
  /**
   * A checkpoint is taken after this many bytes of command batches have been added to the log. Infinity if
   * the group's metadata sets no such limit.
   */
  readonly checkpointEveryBytes: number
  /** What the group was created to host. Undefined if its creator named no classes. */
  readonly createdFor?: GroupPurpose
  /** Present if each replica hosts only the partitions whose rosters list it. */
  readonly placement?: GroupPlacement
}

/** The facts about a group that has got more partitions. */
export interface GroupSplits {
  /** The number of partitions that the group was created or restored with. */
  readonly firstPartitions: number
  /** For each later partition, the version of the execution rules at the time its log was created. */
  readonly semantics: ReadonlyArray<number>
}

/** Returns the version of the execution rules under which a partition's log was created. */
export function logSemanticsOf(
  { semantics, splits }: GroupDescriptor,
  partition: number,
): number | undefined {
  return splits?.semantics[partition - splits.firstPartitions] ?? semantics
}

/** Returns the partitions whose logs may have commands of this partition's actors, including itself. */
export function ancestryOf({ partitions, splits }: GroupDescriptor, partition: Partition): Array<Partition> {
  const first = splits?.firstPartitions ?? partitions
  const ancestry = new Set<Partition>()
  for (let count = first; count <= partition; count += first)
    if (partitions % count === 0) ancestry.add(Partition(partition % count))
  return [...ancestry, partition]
}

/** The settings of a group whose partitions are placed on a pool of replicas. */
export interface GroupPlacement {
  /** The number of voters that each partition should have. */
  readonly voters: number
  /** The voters that each partition was created with. */
  readonly founders: ReadonlyArray<ReadonlyArray<ReplicaId>>
}

/** Returns the voters of a partition's first roster. */
export function foundersOf(
  { placement, replicas }: Pick<GroupDescriptor, "placement" | "replicas">,
  partition: number,
): ReadonlyArray<ReplicaId> {
  return placement?.founders[partition] ?? replicas
}

/** Returns the number of voters that a partition is meant to have. It bounds f, however large the pool is. */
export function rosterSizeOf({
  placement,
  replicas,
}: Pick<GroupDescriptor, "placement" | "replicas">): number {
  return placement?.voters ?? replicas.length
}

/** Returns why a group cannot have the wanted setting `tags`, or undefined if it can. */
export function tagsObstacleOf(
  { partitions, tags = false }: Partitioning,
  wanted: Pick<Partitioning, "tags">,
): string | undefined {
  if ((wanted.tags ?? tags) === tags) return undefined
  if (tags) return "tags cannot be turned off, because callers and linked groups route by them"
  return partitions === 1
    ? undefined
    : `only a new group or one with a single partition can turn tags on, because the actors of its ${partitions} partitions would be looked for in the wrong ones`
}

/** The mode and the classes that a group was created for. Callers and replicas find a class's group by it. */
export interface GroupPurpose {
  /** The kind of replication mode, such as `"state-machine"`. It never changes. */
  readonly mode: string
  /** The mode with the settings that all classes of a group share. Later builds may change the settings. */
  readonly settings: string
  /** The names of the classes. Later builds may add and remove classes. */
  readonly classes: ReadonlyArray<string>
  /**
   * Present if a class names the group itself: the default group of that class's project, or `"*"` if the
   * creator did not say. That default group need not exist.
   */
  readonly namedUnder?: string
}

/**
 * The group does not exist on these NATS servers.
 *
 * Effect: Nothing was sent.
 *
 * Remedy: Check the name. If the group has existed, its logs are missing: do not create it again, and read
 * docs/operating/recovery.md. Create a new group with `lockstep apply` or `createGroup()`.
 */
export class UnknownGroup extends Error {
  readonly _tag = "UnknownGroup"
  override readonly name = "UnknownGroup"
  /** The name of the missing group. */
  readonly group: string

  constructor(group: GroupName, known: ReadonlyArray<string>) {
    const there = known.length === 0 ? "no groups exist yet" : `existing groups: ${known.join(", ")}`
    super(
      `Group ${JSON.stringify(group)} does not exist on these NATS servers (${there}). Check the name. If the group has existed, its logs are missing: do not create it again, and read docs/operating/recovery.md. Only a new group needs createGroup(), or replicas with the \`create\` option (LOCKSTEP_CREATE_REPLICAS).`,
    )
    this.group = group
  }
}

/**
 * The group already exists with a configuration different from the requested one.
 *
 * Effect: Nothing was changed.
 *
 * Remedy: Use the existing value, which the message shows, or a different group name.
 */
export class GroupMismatch extends Error {
  readonly _tag = "GroupMismatch"
  override readonly name = "GroupMismatch"

  constructor(
    group: GroupName,
    what: string,
    found: string,
    wanted: string,
    remedy = "request the value that the group already has, or create a group with a different name",
  ) {
    super(
      `Group ${JSON.stringify(group)} already exists with ${what} ${found}, but ${wanted} was requested: ${remedy}`,
    )
  }
}

/**
 * The log of one partition is missing.
 *
 * Effect: Nothing was changed.
 *
 * Remedy: Wait until the group's creation has finished, or repeat it.
 */
export class IncompleteGroup extends GroupMismatch {}

interface RequestedGroup {
  readonly group: GroupName
  readonly replicas: ReadonlyArray<ReplicaId>
  readonly partitions: number
  /** If omitted, a new group has no tags, and an existing group keeps its setting. */
  readonly tags?: boolean | undefined
  readonly checkpointEveryBatches: number
  readonly log: LogSettings
  readonly environment: Environment
  readonly accept: ReadonlyArray<AcceptedRisk>
  /**
   * Public key of the authority that issues the group's signing credentials. If omitted, a newly created
   * group does not use signatures, and an existing group's authority is not checked.
   */
  readonly authority?: string | undefined
  /**
   * What to do if the group already exists with log settings that differ from the requested ones. If
   * omitted, differences are ignored.
   */
  readonly adjustment?: LogSettingsReconcileOptions
  /** Recorded in a new group. An existing group keeps its record. */
  readonly createdFor?: GroupPurpose | undefined
  /** Recorded in a new group. An existing group keeps its placement. */
  readonly placement?: GroupPlacement | undefined
  /** Recorded in a new group, whose replicas then default to development. */
  readonly isDevelopment?: boolean
  /** For each partition, how its new log replaces a lost one. */
  readonly origins?: ReadonlyArray<LogOrigin> | undefined
}

/**
 * Creates the group's logs unless they exist. Several replicas may call this concurrently. Rejects with
 * GroupMismatch or UnsafeSetting.
 */
export async function createGroup(connection: Connection, options: RequestedGroup): Promise<GroupDescriptor> {
  const { group, partitions, log, adjustment, placement } = options
  checkCounts(options)
  checkLogSizes(log)
  let { authority } = options
  // Only a caller that knows the placement may add the missing logs of a placed group.
  let isPlacedElsewhere = false
  const idPrefix = options.origins === undefined ? "" : REPLACING_LOG_PREFIX
  const configOf = (index: number) =>
    logStreamConfig(group, Partition(index), log, {
      ...logIdentityMetadata({
        logId: idPrefix + randomUUID(),
        ...(authority !== undefined && { authority }),
      }),
      ...settingsMetadataOf(options, index),
    })
  // Reject unsafe settings even if JetStream is currently unavailable.
  checkLogConfig(configOf(0) as Parameters<typeof checkLogConfig>[0], options) // has every field that is checked
  // A log that a split has added is never created here, because it would lack its parent's actors.
  let counts = { firstPartitions: partitions, partitions }
  for (let index = 0; index < counts.partitions; index++) {
    const config = { ...configOf(index), first_seq: options.origins?.[index]?.firstSeq ?? 0 }
    const found = await readStreamInfo(connection, config.name)
    if (found === undefined && (isPlacedElsewhere || index >= counts.firstPartitions)) continue
    if (found === undefined) await addStream(connection, config)
    else if (adjustment !== undefined) {
      if (index === 0) checkSameGroup(found, options)
      // Adjust before the safety check, so that a single-copy log can be given more copies.
      await reconcileLogSettings(
        connection,
        found,
        adjustment,
        Number(found.config.metadata?.[META.checkpoints]),
      )
    }
    if (index > 0) continue
    // Partition 0 may predate this call or come from a concurrent one. Check that it matches before adding
    // more logs to the group.
    const first = await awaitLog(connection, group, Partition(0), options)
    checkSameGroup(first, options)
    if (options.tags === true && first.config.metadata?.[META.tags] === undefined)
      await turnTagsOn(connection, group)
    counts = partitionCountsOf(first.config.metadata)
    authority = parseLogIdentity(first.config.metadata).authority
    isPlacedElsewhere = placement === undefined && placedVotersOf(first.config.metadata) !== undefined
  }
  return describeGroup(connection, group, options)
}

/** A split that has begun may have divided the actors without tags, although the metadata still has one partition. */
async function turnTagsOn(connection: Connection, group: GroupName): Promise<void> {
  const child = streamName(group, Partition(1))
  if ((await readStreamInfo(connection, child)) !== undefined)
    throw new GroupMismatch(
      group,
      "tags",
      "false",
      "true",
      `a split without tags has begun. Complete it, or cancel it and delete its new streams, such as ${child}`,
    )
  await updateStream(connection, streamName(group, Partition(0)), ({ metadata }) => ({
    metadata: { ...metadata, [META.tags]: "1" },
  }))
}

function settingsMetadataOf(options: RequestedGroup, index: number): Readonly<Record<string, string>> {
  const { replicas, partitions, log, placement } = options
  return {
    [INITIAL_REPLICAS_METADATA_KEY]: (placement?.founders[index] ?? replicas).join(","),
    ...(placement &&
      index === 0 && { [META.voters]: String(placement.voters), [META.pool]: replicas.join(",") }),
    [START_MARKERS_ENABLED_METADATA_KEY]: "1",
    [META.semantics]: String(SEMANTICS_VERSION),
    [META.versionMin]: LOCKSTEP_VERSION_MIN,
    [META.partitions]: String(partitions),
    ...(options.tags === true && { [META.tags]: "1" }),
    ...(options.isDevelopment === true && { [META.environment]: "development" }),
    [META.checkpoints]: String(options.checkpointEveryBatches),
    [META.checkpointBytes]: String(checkpointEveryBytes(log)),
    ...purposeMetadataOf(options.createdFor),
    ...originMetadataOf(options.origins?.[index]),
  }
}

function checkCounts({ partitions, tags = false, checkpointEveryBatches }: RequestedGroup): void {
  if (typeof tags !== "boolean")
    throw new TypeError(`tags must be true or false, not ${JSON.stringify(tags)}`)
  if (!Number.isSafeInteger(partitions) || partitions < 1 || partitions > PARTITIONS_MAX)
    throw new RangeError(
      `partitions must be an integer from 1 to ${PARTITIONS_MAX}, not ${JSON.stringify(partitions)}`,
    )
  if (!Number.isSafeInteger(checkpointEveryBatches) || checkpointEveryBatches < 1)
    throw new RangeError(
      `checkpointEveryBatches must be a positive integer, not ${JSON.stringify(checkpointEveryBatches)}`,
    )
}

/**
 * Throws {@link GroupMismatch} if the requested replicas, partition count or signing authority differ from
 * those that the group was created with. The check ignores membership changes and splits since then, because
 * startup scripts keep passing the original settings.
 */
function checkSameGroup(
  log: StreamInfo,
  { group, replicas, partitions, tags, authority, placement }: RequestedGroup,
): void {
  const metadata = log.config.metadata ?? {}
  const compare = (what: string, is: string, wanted: string): void => {
    if (is !== wanted) throw new GroupMismatch(group, what, is, wanted)
  }
  compare("replicas", poolOf(metadata).join(","), replicas.join(","))
  if (placement !== undefined && !(META.voters in metadata))
    throw new GroupMismatch(
      group,
      "voters",
      "unset",
      String(placement.voters),
      "call placeGroup() to place the partitions of an existing group",
    )
  const { firstPartitions, partitions: count } = partitionCountsOf(metadata)
  if (partitions > count && partitions % count === 0)
    throw new GroupMismatch(
      group,
      "partitions",
      String(count),
      String(partitions),
      "call splitGroup() to give a stateMachine or primaryBackup group more partitions",
    )
  if (partitions % firstPartitions !== 0 || count % partitions !== 0)
    compare("partitions", String(count), String(partitions))
  const obstacle = tagsObstacleOf({ partitions: count, tags: META.tags in metadata }, { tags })
  if (obstacle !== undefined)
    throw new GroupMismatch(
      group,
      "tags",
      String(!tags),
      String(tags),
      `${obstacle}. Keep the setting, or create a group with a different name`,
    )
  if (authority !== undefined) checkAuthority(group, log, authority)
}

function checkLockstepVersion(group: GroupName, versionMin = LOCKSTEP_VERSION_MIN): void {
  if (isLaterVersion(versionMin))
    throw new GroupMismatch(
      group,
      "the minimum Lockstep version",
      versionMin,
      LOCKSTEP_VERSION,
      "upgrade Lockstep in this program. Nothing was changed",
    )
}

function checkAuthority(group: GroupName, log: StreamInfo, wanted = "nobody"): void {
  const { authority = "nobody" } = parseLogIdentity(log.config.metadata)
  const remedy =
    "a group's signing keys cannot be replaced by keys from another issuer, so use the original keys or a different group name"
  if (authority !== wanted)
    throw new GroupMismatch(group, "signing keys issued by", authority, wanted, remedy)
}

/**
 * Reads a group's descriptor from its stream metadata and validates the log settings. Rejects with
 * UnknownGroup or UnsafeSetting, and with GroupMismatch if the group needs a later version of Lockstep.
 */
export async function describeGroup(
  connection: Connection,
  group: GroupName,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<AcceptedRisk> } = {
    environment: "development",
    accept: [],
  },
): Promise<GroupDescriptor> {
  const settings = options.environment === "development" ? undefined : await readFsyncSettings(connection)
  const first = await readStreamInfo(connection, streamName(group, Partition(0)))
  // Servers in other clusters also reply, but never hold this log.
  const cluster = first?.cluster?.name
  const near = settings?.filter((one) => cluster === undefined || (one.cluster ?? cluster) === cluster)
  checkServerVersions(connection, near, options)
  checkFsyncSettings(near, options)
  if (first === undefined) throw new UnknownGroup(group, await listGroups(connection))
  checkLogConfig(first.config, options)
  const metadata = first.config.metadata ?? {}
  checkLockstepVersion(group, metadata[META.versionMin])
  const { firstPartitions: partitions, partitions: count } = partitionCountsOf(metadata)
  const { logId, ...signed } = parseLogIdentity(metadata)
  const createdFor = purposeFromMetadata(metadata)
  const logIds = [logId]
  const rosters = [rosterFromMetadata(metadata)]
  const founders = [initialReplicasOf(metadata)]
  for (let index = 1; index < partitions; index++) {
    const log = await awaitLog(connection, group, Partition(index), options)
    checkAuthority(group, log, signed.authority)
    logIds.push(parseLogIdentity(log.config.metadata).logId)
    rosters.push(rosterFromMetadata(log.config.metadata))
    founders.push(initialReplicasOf(log.config.metadata))
  }
  const founded: GroupDescriptor = Object.freeze({
    group,
    replicas: poolOf(metadata),
    rosters,
    partitions,
    ...(META.tags in metadata && { tags: true }),
    ...(isDevelopmentGroup(metadata) && { isDevelopment: true }),
    logIds,
    ...signed,
    ...(META.semantics in metadata && { semantics: Number(metadata[META.semantics]) }),
    entryBytesMax: entryBytesMax(connection, first),
    checkpointEveryBatches: Number(metadata[META.checkpoints]),
    checkpointEveryBytes: Number(metadata[META.checkpointBytes] ?? Number.POSITIVE_INFINITY),
    ...(createdFor && { createdFor }),
    ...(META.voters in metadata && { placement: { voters: Number(metadata[META.voters]), founders } }),
  })
  return count > partitions ? await extendGroup(connection, founded, count, options) : founded
}

/**
 * Adds the logs that splits have created, up to this number of partitions, to a descriptor. Rejects with GroupMismatch
 * if one is missing or belongs to another group of that name.
 */
export async function extendGroup(
  connection: Connection,
  known: GroupDescriptor,
  partitions: number,
  options: Parameters<typeof readLog>[3] = { environment: "development", accept: [] },
): Promise<GroupDescriptor> {
  const { group, logIds, placement, splits = { firstPartitions: known.partitions, semantics: [] } } = known
  const read = async (_: unknown, index: number): Promise<Readonly<Record<string, string>>> => {
    const log = await awaitLog(connection, group, Partition(known.partitions + index), options)
    const { metadata = {} } = log.config
    checkAuthority(group, log, known.authority)
    if (isChildLogOf(known, log)) return metadata
    const [found = "none", remedy] = [
      metadata[META.splitOf],
      "the group may have been restored, so connect again",
    ]
    throw new GroupMismatch(group, `${log.config.name} split from log`, found, logIds[0] ?? "", remedy)
  }
  const added = await Promise.all(Array.from({ length: partitions - known.partitions }, read))
  return Object.freeze({
    ...known,
    partitions,
    rosters: [...known.rosters, ...added.map(rosterFromMetadata)],
    logIds: [...logIds, ...added.map((metadata) => parseLogIdentity(metadata).logId)],
    splits: {
      ...splits,
      semantics: [...splits.semantics, ...added.map((one) => Number(one[META.semantics]))],
    },
    ...(placement && {
      placement: { ...placement, founders: [...placement.founders, ...added.map(initialReplicasOf)] },
    }),
  })
}

/** Whether a split of this group has created the log, and not one of an earlier group with its name. */
export function isChildLogOf({ logIds }: GroupDescriptor, { config }: StreamInfo): boolean {
  return config.metadata?.[META.splitOf] === logIds[0]
}

function partitionCountsOf(metadata: Readonly<Record<string, string>> = {}): {
  readonly firstPartitions: number
  readonly partitions: number
} {
  const partitions = Number(metadata[META.partitions])
  return { firstPartitions: Number(metadata[META.firstPartitions] ?? partitions), partitions }
}

/** Records the number of voters per partition, which makes the group a placed one. Rejects with LogUnavailable. */
export function recordPlacement(connection: Connection, group: GroupName, voters: number): Promise<void> {
  return updateStream(connection, streamName(group, Partition(0)), ({ metadata }) => ({
    metadata: { ...metadata, [META.voters]: String(voters) },
  }))
}

/** Reads the number of voters per partition from the metadata of a group's first stream, if the group is placed. */
export function placedVotersOf(metadata: Readonly<Record<string, string>> = {}): number | undefined {
  return META.voters in metadata ? Number(metadata[META.voters]) : undefined
}

/** Reads the replicas that a group was created with from the metadata of its first stream. */
function poolOf(metadata: Readonly<Record<string, string>>): ReadonlyArray<ReplicaId> {
  return metadata[META.pool]?.split(",").map(ReplicaId) ?? initialReplicasOf(metadata)
}

/** Reads what a group was created for from the metadata of one of its streams. */
export function purposeFromMetadata(
  metadata: Readonly<Record<string, string>> = {},
): GroupPurpose | undefined {
  const [mode, settings = "", classes = ""] = [META.mode, META.settings, META.classes].map(
    (key) => metadata[key],
  )
  if (mode === undefined) return undefined
  const namedUnder = metadata[META.namedUnder]
  return { mode, settings, classes: classes.split(",").filter(Boolean), ...(namedUnder && { namedUnder }) }
}

/** Whether the metadata of a group's first stream declares the group as development. */
export function isDevelopmentGroup(metadata: Readonly<Record<string, string>> = {}): boolean {
  return metadata[META.environment] === "development"
}

/** Whether replicas have marked their first start in this stream since it was created. */
export function recordsReplicaStarts(metadata: Readonly<Record<string, string>> = {}): boolean {
  return START_MARKERS_ENABLED_METADATA_KEY in metadata
}

function purposeMetadataOf(purpose: GroupPurpose | undefined): Readonly<Record<string, string>> {
  if (purpose === undefined) return {}
  const { mode, settings, classes, namedUnder } = purpose
  return {
    [META.mode]: mode,
    [META.settings]: settings,
    [META.classes]: classes.join(","),
    ...(namedUnder && { [META.namedUnder]: namedUnder }),
  }
}

/** Returns the lower of the stream's `max_msg_size` and the server's `max_payload`. */
function entryBytesMax({ nats }: Connection, { config }: StreamInfo): number {
  // -1 means unlimited.
  const ofLog = config.max_msg_size > 0 ? config.max_msg_size : Number.POSITIVE_INFINITY
  return Math.min(ofLog, nats.info?.max_payload ?? ofLog)
}

/** The keys of a log's stream metadata. */
export const META = {
  semantics: "lockstep.semantics",
  versionMin: "lockstep.version_min",
  partitions: PARTITIONS_METADATA_KEY,
  firstPartitions: "lockstep.first_partitions",
  splitOf: "lockstep.split_of",
  checkpoints: "lockstep.checkpoint_every_batches",
  checkpointBytes: "lockstep.checkpoint_every_bytes",
  voters: "lockstep.voters",
  tags: "lockstep.tags",
  environment: "lockstep.environment",
  pool: "lockstep.pool",
  mode: "lockstep.mode",
  settings: "lockstep.mode_settings",
  classes: "lockstep.classes",
  namedUnder: "lockstep.named_under",
}

/**
 * Returns the number of log bytes between checkpoints. The interval is short enough for several checkpoints
 * to occur before the log is full.
 *
 * The log can be truncated only after a checkpoint. To confirm a checkpoint, the replicas must append entries
 * to the log, so the log must not be full yet.
 *
 * The interval is fixed when the group is created. All replicas must keep using the same interval, even if an
 * operator enlarges the log later.
 */
function checkpointEveryBytes({ maxBytes }: LogSettings): number {
  // JetStream treats zero or less as unlimited.
  return maxBytes > 0
    ? Math.min(CHECKPOINT_BYTES_MAX, Math.ceil(maxBytes / CHECKPOINTS_PER_LOG))
    : CHECKPOINT_BYTES_MAX
}

/**
 * Caps the checkpoint interval for large logs, because every replica holds all changes since the last
 * checkpoint in memory.
 */
const CHECKPOINT_BYTES_MAX = 128 * 1024 * 1024

const CHECKPOINTS_PER_LOG = 8

async function readLog(
  connection: Connection,
  group: GroupName,
  partition: Partition,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<AcceptedRisk> },
): Promise<StreamInfo | undefined> {
  const info = await readStreamInfo(connection, streamName(group, partition))
  if (info !== undefined) checkLogConfig(info.config, options)
  return info
}

/**
 * Waits up to two seconds for a partition's log to exist. Called only after partition 0's log was found, so a
 * missing log is either still being created or was deleted.
 */
async function awaitLog(
  connection: Connection,
  group: GroupName,
  partition: Partition,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<AcceptedRisk> },
): Promise<StreamInfo> {
  for (let left = 20; left > 0; left--) {
    const info = await readLog(connection, group, partition, options)
    if (info !== undefined) return info
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  throw new IncompleteGroup(
    group,
    "a missing log stream for partition",
    String(partition),
    "a log stream for every partition",
    "if createGroup() was interrupted, call createGroup() again. If the stream was lost, do not create it again, and read docs/operating/recovery.md",
  )
}

/** Returns the names of all groups on the servers, sorted. Rejects with LogUnavailable. */
export async function listGroups(connection: Connection): Promise<ReadonlyArray<string>> {
  const names = await listStreams(connection, "could not list the groups")
  return names.flatMap((name) => /^LOG_(.+)_0$/.exec(name)?.[1] ?? []).toSorted()
}
