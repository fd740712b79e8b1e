import { createHash } from "node:crypto"
import { join } from "node:path"
import { setImmediate } from "node:timers/promises"
import {
  bucketDigest,
  EMPTY_BUCKET,
  type Digest,
  type Entry,
  initialRoster,
  invariant,
  Malformed,
  type Partition,
  rootDigestOf,
  STATE_TREE_BUCKET_COUNT,
} from "@lockstep/core"
import {
  foundersOf,
  type LogOrigin,
  LogUnavailable,
  openLogTail,
  originFromMetadata,
  parseLogIdentity,
  readSeed,
  readSeedStart,
  readStreamInfo,
  REPLACING_LOG_PREFIX,
  type SeedLocation,
  streamName,
  type Connection,
  type LogRef,
} from "@lockstep/nats"
import {
  type Checkpoint,
  decodeBucket,
  InMemoryStaging,
  LogCursor,
  type LogCursorPosition,
  type ReplicationMode,
  type SeedCheckpoint,
  type StagedBucket,
  type StagedCheckpoint,
} from "@lockstep/replication"
import { validatedReplicationModeOf } from "../classes/hosting.ts"
import { type StartingReplica } from "../group/shape-history.ts"
import { hasDiskMarker } from "../storage/disk-marker.ts"
import { LogExecutionHistory } from "../storage/executed-logs.ts"
import { hasJournal } from "../storage/journal.ts"
import { ProbationMarker } from "../storage/probation-marker.ts"
import { CheckpointStore } from "../storage/store.ts"
import { decodeFrames } from "./frames.ts"
import { restoreRulesOf, type SnapshotRecord } from "./snapshot.ts"
import { fileStemOf } from "../storage/file-names.ts"
import type { ClockOffsets } from "../timing/clock-offsets.ts"

type StartingPartition = StartingReplica & {
  readonly partition: Partition
  /** Awaited after the download of a seed whose loading will block the thread noticeably. */
  readonly beforeLongLoad: () => Promise<void>
}

/** What a partition must know about its seed when it starts. */
export interface SeedResult {
  /** The seed, if the replica cannot start from its disk: it has none, or stores only shards. */
  readonly checkpoint?: Checkpoint
  /** True if the replica needed the seed, but it is gone. The replica must copy its peers' state. */
  readonly isMissed?: boolean
}

const FIRST_ENTRY_TIMEOUT_MS = 30_000
/** Either amount loads in a few tenths of a second. */
const SHORT_LOAD = { rowsMax: 20_000, bytesMax: 32 * 1024 ** 2 }

/** Runs {@link installSeed} for one partition after another, so that none is left running after a failure. */
export async function installSeeds(
  replica: Omit<StartingPartition, "partition">,
  partitions: ReadonlyArray<Partition>,
): Promise<ReadonlyArray<SeedResult>> {
  const results: Array<SeedResult> = []
  for (const partition of partitions) results.push(await installSeed({ ...replica, partition }))
  return results
}

/**
 * Prepares one partition of a replica for a log that an operator has restored. Sets aside the files of the
 * earlier log, and installs the seed unless the replica already has state of the new log. Does nothing for any
 * other log. Rejects with LogUnavailable, or with Malformed if the seed is not the one that the log names.
 */
export async function installSeed(starting: StartingPartition): Promise<SeedResult> {
  const { connection, group, partition, replica, options } = starting
  const [actorClass] = options.actors
  invariant(actorClass !== undefined, "a host must have at least one actor class")
  const mode = validatedReplicationModeOf(actorClass, group)
  const place = { group: group.group, partition, replica, logId: group.logIds[partition] ?? "" }
  const { dataDir } = options
  if (!place.logId.startsWith(REPLACING_LOG_PREFIX)) return {}
  // These replicas start while JetStream is unavailable.
  const isKnown = dataDir !== undefined && (hasDiskMarker(dataDir, place) || hasJournal(dataDir, place))
  if (isKnown) return {}
  const info = await readStreamInfo(connection, streamName(group.group, partition))
  const origin = originFromMetadata(info?.config.metadata)
  if (origin === undefined || parseLogIdentity(info?.config.metadata).logId !== place.logId)
    throw new LogUnavailable(
      connection.nats.getServer(),
      `the log of ${group.group}/${partition} has just been removed`,
    )
  if (dataDir === undefined) return seedInMemory(starting, mode, origin)
  const history = new LogExecutionHistory(dataDir, place)
  const store = new CheckpointStore(dataDir, place, mode.storage === "shards" ? "large" : "small")
  try {
    if (history.findLostLog([]) !== undefined)
      new ProbationMarker(join(dataDir, `${fileStemOf(place)}.trial`)).end()
    if (mode.uses.includes("log")) history.adopt()
    if (mode.storage === "shards") return await seedInMemory(starting, mode, origin)
    if (hasCheckpoint(store)) return {}
    const seed = await download(starting, mode, origin, (bucket) => store.stage(bucket))
    if (seed !== undefined) store.install(seed)
    return { isMissed: seed === undefined && origin.seed !== undefined }
  } finally {
    store.close()
  }
}

function hasCheckpoint(store: CheckpointStore): boolean {
  try {
    return store.load() !== undefined && (store.headers().at(-1)?.seq ?? 0) > 0
  } catch {
    return true // `CheckpointPersister` reports and replaces a damaged file
  }
}

async function seedInMemory(
  starting: StartingPartition,
  mode: ReplicationMode,
  origin: LogOrigin,
): Promise<SeedResult> {
  const stage = new InMemoryStaging()
  const seed = await download(starting, mode, origin, (bucket) => stage.add(bucket))
  if (seed === undefined) return { isMissed: origin.seed !== undefined }
  // An iterator releases the rows once they have been read.
  return { checkpoint: { header: seed.header, rows: [...stage.take(seed)].values() } }
}

/** Passes the replica's buckets to `stage`. Returns undefined if the group has outgrown its seed. */
async function download(
  starting: StartingPartition,
  mode: ReplicationMode,
  { seed: location, firstSeq }: LogOrigin,
  stage: (bucket: StagedBucket) => void,
): Promise<StagedCheckpoint | undefined> {
  const { connection, group, replica, definitions } = starting
  if (location === undefined) return undefined
  if (((await readSeedStart(connection, group.group)) ?? Infinity) > location.first) return undefined
  const [{ partition }, logId] = [starting, group.logIds[starting.partition] ?? ""]
  const log =
    firstSeq === undefined
      ? undefined
      : await readFirstEntry(connection, { group: group.group, partition, logId, seq: firstSeq })
  if (log === "truncated") return undefined
  const target = { replica, definitions, roster: initialRoster(foundersOf(group, partition)), log }
  const buckets = new Map<number, Digest>()
  let seed: SeedCheckpoint | undefined
  let shareOfShortLoad = 0
  for await (const record of recordsOf(starting, location)) {
    if (record._tag === "Partition") seed = restoreRulesOf(mode).seed(record.header, target)
    else {
      const all = decodeBucket(record.bytes, record.index)
      const rows = new Map([...all].filter(([id]) => seed?.keeps?.(id) ?? true))
      if (rows.size === 0) continue
      const digest = bucketDigest(rows)
      buckets.set(record.index, digest)
      stage({ digest, rows })
      shareOfShortLoad += rows.size / SHORT_LOAD.rowsMax + record.bytes.length / SHORT_LOAD.bytesMax
      await setImmediate() // the process's other groups are serving
    }
  }
  invariant(seed !== undefined, "a seed must begin with its header")
  if (shareOfShortLoad * group.partitions > 1) await starting.beforeLongLoad()
  const root = rootDigestOf(
    Array.from({ length: STATE_TREE_BUCKET_COUNT }, (_, index) => buckets.get(index) ?? EMPTY_BUCKET),
  )
  return { seq: seed.position, header: seed.seal(root), buckets }
}

/** Yields a seed's records, and then checks the digest. */
async function* recordsOf(
  { connection, group }: StartingPartition,
  location: SeedLocation,
): AsyncGenerator<SnapshotRecord> {
  const hash = createHash("sha256")
  for await (const { value, bytes } of decodeFrames(readSeed(connection, group.group, location))) {
    hash.update(bytes)
    yield value as SnapshotRecord // nothing is installed before the digest has been checked
  }
  if (hash.digest("hex") !== location.digest)
    throw new Malformed(
      `the restored state of group ${group.group} does not match the digest in its log's metadata`,
    )
}

/** Returns the cursor at the log's first entry. Every replica reads the same entry, and none executes it. */
export async function readFirstEntry(
  connection: Connection,
  { group, partition, logId, seq }: LogRef & { readonly logId: string; readonly seq: number },
  ahead?: ClockOffsets,
): Promise<LogCursorPosition | "truncated"> {
  const { promise, resolve, reject } = Promise.withResolvers<Entry | undefined>()
  let detail = ""
  const giveUp = (): void =>
    reject(
      new LogUnavailable(
        connection.nats.getServer(),
        `the first entry of the log of ${group}/${partition} has not arrived${detail && ` (${detail})`}`,
        "If lockstep restore or lockstep apply was interrupted, run it again.",
      ),
    )
  const timer = setTimeout(giveUp, FIRST_ENTRY_TIMEOUT_MS)
  const tail = openLogTail(
    connection,
    { group, partition, from: () => seq },
    {
      onLogInfo: ({ firstSeq }) => void (firstSeq > seq && resolve(undefined)),
      onUnavailable: (why) => void (detail = why), // the tail retries
      onEntries: (entries) => resolve((ahead?.entries(partition, entries) ?? entries)[0]),
    },
  )
  try {
    const entry = await promise
    return entry?.seq === seq ? cursorAtFirstEntry(logId, entry) : "truncated"
  } finally {
    clearTimeout(timer)
    tail.close()
  }
}

export function cursorAtFirstEntry(logId: string, entry: Entry): LogCursorPosition {
  const cursor = new LogCursor({ logId })
  cursor.restore({ ...cursor.position, seq: entry.seq - 1 })
  cursor.follow(entry)
  return cursor.position
}
