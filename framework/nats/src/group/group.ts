import { randomUUID } from "node:crypto"
import { type GroupName, Partition, type ReplicaId, type Roster, SEMANTICS } from "@lockstep/core"
import type { StreamInfo } from "@nats-io/jetstream"
import { type Adjustment, adjustLog } from "./adjust.ts"
import type { Connection } from "../connection/connection.ts"
import {
  type Acceptance,
  checkLog,
  checkSizes,
  checkSync,
  checkVersions,
  type Environment,
  logConfig,
  type LogSettings,
  readSyncSettings,
} from "./settings.ts"
import { STARTS_KEY } from "./first-start.ts"
import { GENESIS_KEY, genesisOf, rosterOf } from "./roster.ts"
import { identityMetadata, logIdentityIn } from "../auth/signed-log.ts"
import { addStream, manager, streamInfo } from "../log/stream.ts"
import { streamName } from "../log/subjects.ts"

/** What callers and replicas of a group must agree on. It is kept in the metadata of the group's streams. */
export interface GroupDescriptor {
  readonly group: GroupName
  /** The replicas that it was made with. */
  readonly replicas: ReadonlyArray<ReplicaId>
  /** Who votes and who follows now, by partition, as far as is written beside the logs. */
  readonly rosters: ReadonlyArray<Roster>
  readonly partitions: number
  /** By partition. */
  readonly logIds: ReadonlyArray<string>
  /** Of a signed group: the public key that issues the credentials of its callers, replicas and operators. */
  readonly authority?: string
  /** The version of the execution rules that the group was created with; undefined before version 3. */
  readonly semantics?: number
  /** Bytes of one entry, at most. */
  readonly entryBytesMax: number
  /** Batches from one checkpoint to the next. */
  readonly checkpointEveryBatches: number
  /** Bytes of batches from one checkpoint to the next; Infinity where it was made before there was this bound. */
  readonly checkpointEveryBytes: number
}

/** There is no such group on these servers. Nothing was sent. */
export class UnknownGroup extends Error {
  readonly _tag = "UnknownGroup"
  override readonly name = "UnknownGroup"
  readonly group: string

  constructor(group: GroupName, known: ReadonlyArray<string>) {
    const there = known.length === 0 ? "there are none yet" : `there are ${known.join(", ")}`
    super(
      `there is no group ${JSON.stringify(group)} on these servers (${there}): make it with createGroup, or by starting its replicas with \`create\` (LOCKSTEP_CREATE_REPLICAS), or correct the name. Where it was there before, its logs are lost: docs/operating/backup.md says what to do first`,
    )
    this.group = group
  }
}

/** The group exists, and is another one than was asked for. Nothing was changed. */
export class GroupMismatch extends Error {
  readonly _tag = "GroupMismatch"
  override readonly name = "GroupMismatch"

  constructor(
    group: GroupName,
    what: string,
    found: string,
    wanted: string,
    remedy = "use the existing ones, or another name",
  ) {
    super(
      `the group ${JSON.stringify(group)} exists with ${what} ${found}, and ${wanted} was asked for: ${remedy}`,
    )
  }
}

/** Makes the group, or finds it made: several replicas may call this at once. Rejects with GroupMismatch or UnsafeSetting. */
export async function createGroup(
  connection: Connection,
  options: {
    readonly group: GroupName
    readonly replicas: ReadonlyArray<ReplicaId>
    readonly partitions: number
    readonly checkpointEveryBatches: number
    readonly log: LogSettings
    readonly environment: Environment
    readonly accept: ReadonlyArray<Acceptance>
    /** Left out: a new group is not signed, and one that is there may be. */
    readonly authority?: string | undefined
    /** Left out: a group that is there stays as it is, and nobody is told. */
    readonly adjustment?: Adjustment
  },
): Promise<GroupDescriptor> {
  const { group, replicas, partitions, log, adjustment } = options
  checkCounts(options)
  checkSizes(log)
  let { authority } = options
  const configOf = (index: number) =>
    logConfig(group, Partition(index), log, {
      ...identityMetadata({ logId: randomUUID(), ...(authority !== undefined && { authority }) }),
      [GENESIS_KEY]: replicas.join(","),
      [STARTS_KEY]: "1",
      [META.semantics]: String(SEMANTICS),
      [META.partitions]: String(partitions),
      [META.checkpoints]: String(options.checkpointEveryBatches),
      [META.checkpointBytes]: String(checkpointEveryBytes(log)),
    })
  // what is unsafe is refused whether or not the log is to be had at this moment
  checkLog(configOf(0) as Parameters<typeof checkLog>[0], options) // what was just made up is complete
  for (let index = 0; index < partitions; index++) {
    const config = configOf(index)
    const found = await streamInfo(connection, config.name)
    if (found === undefined) await addStream(connection, config)
    else if (adjustment !== undefined) {
      if (index === 0) checkSame(found, options)
      // first: a log of one copy is to have more where that is asked for
      await adjustLog(connection, found, adjustment, Number(found.config.metadata?.[META.checkpoints]))
    }
    if (index > 0) continue
    // it is there already, or another operator was quicker: where theirs is another group, it gets no log of this one
    const first = await awaitLog(connection, group, Partition(0), options)
    checkSame(first, options)
    authority = logIdentityIn(first.config.metadata).authority
  }
  return describeGroup(connection, group, options)
}

type Wanted = Parameters<typeof createGroup>[1]

function checkCounts({ partitions, checkpointEveryBatches }: Wanted): void {
  if (!Number.isSafeInteger(partitions) || partitions < 1 || partitions > PARTITIONS_MAX)
    throw new RangeError(
      `partitions must be a whole number from 1 to ${PARTITIONS_MAX}, not ${JSON.stringify(partitions)}`,
    )
  if (!Number.isSafeInteger(checkpointEveryBatches) || checkpointEveryBatches < 1)
    throw new RangeError(
      `checkpointEveryBatches must be a whole number from 1, not ${JSON.stringify(checkpointEveryBatches)}`,
    )
}

/**
 * Throws {@link GroupMismatch} where the group was made with other replicas or partitions. Who has replaced whom since does not
 * matter: a start script goes on saying what it said at first.
 */
function checkSame(log: StreamInfo, { group, replicas, partitions, authority }: Wanted): void {
  const metadata = log.config.metadata ?? {}
  const compare = (what: string, is: string, wanted: string): void => {
    if (is !== wanted) throw new GroupMismatch(group, what, is, wanted)
  }
  compare("replicas", metadata[GENESIS_KEY] ?? "", replicas.join(","))
  compare("partitions", metadata[META.partitions] ?? "", String(partitions))
  if (authority !== undefined) checkAuthority(group, log, authority)
}

function checkAuthority(group: GroupName, log: StreamInfo, wanted = "nobody"): void {
  const { authority = "nobody" } = logIdentityIn(log.config.metadata)
  const remedy = "that is settled when a group is made, so use the keys of then, or another name"
  if (authority !== wanted)
    throw new GroupMismatch(group, "signing keys issued by", authority, wanted, remedy)
}

/** Reads what the group is, and checks its logs' settings. Rejects with UnknownGroup or UnsafeSetting. */
export async function describeGroup(
  connection: Connection,
  group: GroupName,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<Acceptance> } = {
    environment: "development",
    accept: [],
  },
): Promise<GroupDescriptor> {
  const settings = options.environment === "development" ? undefined : await readSyncSettings(connection)
  const first = await streamInfo(connection, streamName(group, Partition(0)))
  // one of another cluster answers as well, and never holds this log
  const cluster = first?.cluster?.name
  const near = settings?.filter((one) => cluster === undefined || (one.cluster ?? cluster) === cluster)
  checkVersions(near, options.environment)
  checkSync(near, options)
  if (first === undefined) throw new UnknownGroup(group, await groupNames(connection))
  checkLog(first.config, options)
  const metadata = first.config.metadata ?? {}
  const partitions = Number(metadata[META.partitions])
  const { logId, ...signed } = logIdentityIn(metadata)
  const logIds = [logId]
  const rosters = [rosterOf(metadata)]
  for (let index = 1; index < partitions; index++) {
    const log = await awaitLog(connection, group, Partition(index), options)
    checkAuthority(group, log, signed.authority)
    logIds.push(logIdentityIn(log.config.metadata).logId)
    rosters.push(rosterOf(log.config.metadata))
  }
  return Object.freeze({
    group,
    replicas: genesisOf(metadata),
    rosters,
    partitions,
    logIds,
    ...signed,
    ...(META.semantics in metadata && { semantics: Number(metadata[META.semantics]) }),
    entryBytesMax: entryBytesMax(connection, first),
    checkpointEveryBatches: Number(metadata[META.checkpoints]),
    checkpointEveryBytes: Number(metadata[META.checkpointBytes] ?? Number.POSITIVE_INFINITY),
  })
}

/** What the log takes, and the server. */
function entryBytesMax({ nats }: Connection, { config }: StreamInfo): number {
  // -1 is no bound
  const ofLog = config.max_msg_size > 0 ? config.max_msg_size : Number.POSITIVE_INFINITY
  return Math.min(ofLog, nats.info?.max_payload ?? ofLog)
}

/** Logs of one group, at most: each is a Raft group of its own. */
export const PARTITIONS_MAX = 256
const META = {
  semantics: "lockstep.semantics",
  partitions: "lockstep.partitions",
  checkpoints: "lockstep.checkpoint_every_batches",
  checkpointBytes: "lockstep.checkpoint_every_bytes",
}

/**
 * So that several checkpoints are due while a log fills up: it is not truncated without them, and what replicas attest of them takes room in it, too. Stated once, where
 * the group is made: an operator may give the log more room later, and all replicas must go on with one number.
 */
function checkpointEveryBytes({ maxBytes }: LogSettings): number {
  // to a server, nothing and less than that is no bound
  return maxBytes > 0
    ? Math.min(CHECKPOINT_BYTES_MAX, Math.ceil(maxBytes / CHECKPOINTS_PER_LOG))
    : CHECKPOINT_BYTES_MAX
}

/** What has changed since the last checkpoint is in the memory of all replicas alike, however large the log is. */
const CHECKPOINT_BYTES_MAX = 128 * 1024 * 1024

const CHECKPOINTS_PER_LOG = 8

async function readLog(
  connection: Connection,
  group: GroupName,
  partition: Partition,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<Acceptance> },
): Promise<StreamInfo | undefined> {
  const info = await streamInfo(connection, streamName(group, partition))
  if (info !== undefined) checkLog(info.config, options)
  return info
}

/** The first partition exists, so the others are being made at this moment, or somebody deleted one. */
async function awaitLog(
  connection: Connection,
  group: GroupName,
  partition: Partition,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<Acceptance> },
): Promise<StreamInfo> {
  for (let left = 20; left > 0; left--) {
    const info = await readLog(connection, group, partition, options)
    if (info !== undefined) return info
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
  throw new GroupMismatch(
    group,
    "the log of partition",
    `${partition} missing`,
    "one for each partition",
    "where createGroup was cut off, say it again; where somebody deleted that log, what its replicas promised is gone with it",
  )
}

async function groupNames(connection: Connection): Promise<ReadonlyArray<string>> {
  const names: Array<string> = []
  for await (const name of (await manager(connection)).streams.names()) {
    const group = /^LOG_(.+)_0$/.exec(name)?.[1]
    if (group !== undefined) names.push(group)
  }
  return names.toSorted()
}
