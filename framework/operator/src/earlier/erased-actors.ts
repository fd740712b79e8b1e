import {
  ACTOR_ROW_PREFIX,
  type ActorClass,
  defineActors,
  erasureReasonOf,
  OUTBOX_CLASS,
  parseActorRowId,
} from "@lockstep/actor"
import {
  type Entry,
  initialRoster,
  LEGACY_SEMANTICS_VERSION,
  NO_VALUES,
  ReplicaId,
  type Roster,
  GroupName,
  Partition,
} from "@lockstep/core"
import {
  describeGroup,
  foundersOf,
  type GroupDescriptor,
  logSemanticsOf,
  LogUnavailable,
  REPLACING_LOG_PREFIX,
} from "@lockstep/nats"
import {
  type Checkpoint,
  CheckpointCertificateScanner,
  decodeBucket,
  type Erasure,
  ErasureReplay,
  firstPositionOf,
  type LogCursorPosition,
  type ReplayedChild,
} from "@lockstep/replication"
import {
  allowTelemetryInCommands,
  possibleBuildsOf,
  codingOf,
  partitionReportIn,
  cursorAtFirstEntry,
  findLatestCheckpoint,
  readLogRange,
  restoreRulesOf,
  SnapshotFailed,
  type SnapshotRecord,
  Trial,
} from "@lockstep/runtime"
import { downloadSnapshot, type PartitionAccess } from "../backup/download.ts"
import type { GroupStatusSnapshot } from "../readers/status/survey.ts"

// Under execution rules 2 to 4, a checkpoint erases an actor that it cannot encode. Nothing here requests one.

/** A partition of a state machine, up to the entry that ended its log at the time of the survey. */
export interface SurveyedPartition extends PartitionAccess {
  readonly survey: GroupStatusSnapshot
}

/** Downloads the latest checkpoint that a quorum has attested. Throws SnapshotFailed. */
export async function* downloadLatestSnapshot(access: SurveyedPartition): AsyncGenerator<SnapshotRecord> {
  const { connection, log, mode, survey } = access
  const reported = reportedPositionOf(access, "durable")
  // Without a quorum's reports, only the log shows whether there is a checkpoint.
  const after = Math.max(reported, firstSeqOf(access) - 1)
  const quorum = { votes: mode.quorum, holders: Math.max(mode.quorum, codingOf(mode)?.data ?? 1) }
  const roster = survey.rosters[log.partition] as Roster // the survey has each partition's
  const begin = (): CheckpointCertificateScanner =>
    new CheckpointCertificateScanner({ from: after + 1, roster, quorum })
  const search = () =>
    findLatestCheckpoint(connection, log, { floorOf: () => after + 1, begin }).catch((cause: unknown) => {
      throw cause instanceof LogUnavailable ? new SnapshotFailed("the log cannot be read") : cause
    })
  // Shards can be read before enough voters hold them to count as durable.
  const { durable, holders } = after > 0 || mode.storage === "shards" ? (await search()).reader : begin()
  if (durable === undefined && (reported > 0 || (after > 0 && !hasQuorumOfReports(access))))
    throw new SnapshotFailed("the log certifies no checkpoint")
  const running = holders.filter((name) => !survey.silent.includes(name))
  if (durable !== undefined && running.length === 0) throw new SnapshotFailed("no replica responds")
  yield* downloadSnapshot(
    access,
    durable === undefined
      ? []
      : running.map((replica) => ({ replica, seq: durable.seq, state: durable.state })),
  )
}

function hasQuorumOfReports({ log, mode, survey }: SurveyedPartition): boolean {
  return survey.replicas.filter((one) => partitionReportIn(one, log.partition)).length >= mode.quorum
}

function firstSeqOf({ log, survey }: SurveyedPartition): number {
  return survey.logs.find(({ partition }) => partition === log.partition)?.firstSeq ?? 0
}

/** Returns a position that a quorum has reached, because a liar could name one beyond the log. */
function reportedPositionOf({ log, mode, survey }: SurveyedPartition, kind: "durable" | "applied"): number {
  const positions = survey.replicas.map((one) => partitionReportIn(one, log.partition)?.[kind] ?? 0)
  return positions.toSorted((a, b) => b - a)[mode.quorum - 1] ?? 0
}

/** Returns the erased actors in one record of a state machine's snapshot. */
export function erasedActorsIn(
  record: SnapshotRecord,
): ReadonlyArray<Pick<Erasure, "type" | "key" | "reason">> {
  if (record._tag !== "Bucket") return []
  return [...decodeBucket(record.bytes, record.index)].flatMap(([id, row]) => {
    const name = id.startsWith(ACTOR_ROW_PREFIX) ? parseActorRowId(id) : undefined
    const reason = name === undefined || name.type === OUTBOX_CLASS.type ? undefined : erasureReasonOf(row)
    return name === undefined || reason === undefined ? [] : Object.assign(name, { reason })
  })
}

export interface ReplayOrigin {
  readonly snapshot?: AsyncIterable<SnapshotRecord>
  /** A copy of the entries that follow the snapshot. It is read twice, and the log continues it if it can. */
  readonly entries?: AsyncIterable<ReadonlyArray<Entry>>
  /** The group that has written the entries, if a restore has replaced its logs. */
  readonly replaced?: GroupDescriptor
  /** The first states of partitions that have split off, by log id. A replay takes its own, and adds its children's. */
  readonly children?: Map<string, ReplayedChild>
  /** Erasures that are known already. The result begins with them. */
  readonly earlier?: ReadonlyArray<Erasure>
}

/**
 * Replays the log with these classes, from a snapshot or else from its start. Returns the actors that its checkpoints have
 * erased, or that the next one will. Holds the partition's actors in memory.
 */
export async function replayErasures(
  access: SurveyedPartition,
  actors: ReadonlyArray<ActorClass>,
  origin: ReplayOrigin,
): Promise<ReadonlyArray<Erasure>> {
  const { connection, log, mode } = access
  const { children, earlier, replaced } = origin
  const group = replaced ?? (await describeGroup(connection, log.group))
  allowTelemetryInCommands()
  // A class with `values` would get the present rules.
  const definitions = new Map(
    Array.from(defineActors(actors), ([type, one]) => [type, { ...one, values: NO_VALUES }]),
  )
  const options: ReplayOptions = {
    ...log,
    replica: ReplicaId("gate"),
    partitions: group.splits?.firstPartitions ?? group.partitions,
    tags: group.tags,
    roster: initialRoster(foundersOf(group, log.partition)),
    logId: group.logIds[log.partition] ?? "",
    semantics: logSemanticsOf(group, log.partition) ?? LEGACY_SEMANTICS_VERSION,
    callers: group.authority === undefined ? "anonymous" : "named",
    determinism: "guarded",
    definitions,
  }
  const onChild =
    group.splits && children && ((one: ReplayedChild) => children.set(group.logIds[one.partition] ?? "", one))
  const builds = await possibleBuildsOf(actors)
  let failure: unknown
  for await (const checkpoint of startsOf(access, origin, options))
    try {
      const replay = new ErasureReplay(options, { votes: mode.quorum, checkpoint, builds, onChild })
      using trial = new Trial()
      await readLog(access, replay.seq, (entries) => replay.survey(entries), origin)
      await readLog(access, replay.seq, (entries) => trial.run(() => replay.execute(entries)), origin)
      const all = trial.run(() => replay.finish(earlier))
      if (replaced === undefined && replay.seq >= reportedPositionOf(access, "applied")) return all
      // The copy has ended early, so its last states may be outdated.
      return Array.from(all, (one) => ({ ...one, isOverwritten: false })).filter(
        ({ seq }) => seq !== undefined,
      )
    } catch (cause) {
      failure ??= cause
    }
  throw failure
}

type ReplayOptions = ConstructorParameters<typeof ErasureReplay>[0]

/** Yields the checkpoints that the log may continue. Its attestations refute a wrong one. */
async function* startsOf(
  access: SurveyedPartition,
  origin: ReplayOrigin,
  options: ReplayOptions,
): AsyncGenerator<Checkpoint | undefined> {
  const [{ logId }, rules] = [options, restoreRulesOf(access.mode)]
  const cursorAt = async (seq: number): Promise<LogCursorPosition> => {
    let first: Entry | undefined
    await readLog(access, seq - 1, (entries) => (first ??= entries[0]), origin)
    if (first === undefined) throw new SnapshotFailed(`the log lacks entry ${seq}`)
    return cursorAtFirstEntry(logId, first)
  }
  const [checkpoint, child] = [await checkpointOf(origin.snapshot), origin.children?.get(logId)]
  origin.children?.delete(logId)
  if (checkpoint === undefined && child !== undefined && rules.inherit !== undefined) {
    const log = await cursorAt(firstPositionOf(child.partition))
    return yield {
      header: rules.inherit(child.handover, { ...options, log }).seal(child.root),
      rows: child.rows,
    }
  }
  yield checkpoint
  if (checkpoint === undefined || !logId.startsWith(REPLACING_LOG_PREFIX)) return
  // The group may have been restored from this backup.
  const { position, root } = rules.read(checkpoint.header)
  const log = await cursorAt(Math.max(1, position) + 1)
  yield { ...checkpoint, header: rules.seed(checkpoint.header, { ...options, log }).seal(root) }
}

async function checkpointOf(
  snapshot: AsyncIterable<SnapshotRecord> | undefined,
): Promise<Checkpoint | undefined> {
  let header: Uint8Array = new Uint8Array()
  const rows: Array<readonly [string, Uint8Array]> = []
  for await (const record of snapshot ?? [])
    if (record._tag === "Partition") header = Buffer.from(record.header)
    else for (const row of decodeBucket(Buffer.from(record.bytes), record.index)) rows.push(row)
  return header.length === 0 ? undefined : { header, rows }
}

async function readLog(
  access: SurveyedPartition,
  after: number,
  read: (entries: ReadonlyArray<Entry>) => void,
  { entries: copy, replaced }: ReplayOrigin = {},
): Promise<void> {
  const { connection, log, survey } = access
  const { firstSeq = 0, lastSeq = 0 } = survey.logs.find(({ partition }) => partition === log.partition) ?? {}
  const end = replaced ? Infinity : Math.max(lastSeq, reportedPositionOf(access, "applied")) // a survey asks the replicas last
  const take = (entries: ReadonlyArray<Entry>): void => {
    if ((entries[0]?.seq ?? 0) > after + 1)
      throw new SnapshotFailed(`the log no longer has entry ${after + 1}`)
    read(entries.filter(({ seq }) => seq > after && seq <= end))
    after = Math.max(after, entries.at(-1)?.seq ?? 0)
  }
  const start = after
  // Copies overlap, and may have gaps.
  for await (const entries of copy ?? []) if ((entries[0]?.seq ?? 0) <= after + 1) take(entries)
  if (after >= end || (after > start && (replaced !== undefined || firstSeq > after + 1))) return
  if (replaced !== undefined) throw new SnapshotFailed(`no copy has entry ${after + 1}`)
  await readLogRange(connection, { ...log, after, end }, take)
}

/** Returns the partitions of a group, or none if it is no state machine. */
export function votingPartitionsOf(group: Omit<SurveyedPartition, "log">): ReadonlyArray<SurveyedPartition> {
  if (group.mode.traits.decides !== "votes") return []
  return group.survey.rosters.map((_, index) => ({
    ...group,
    log: { group: GroupName(group.survey.group), partition: Partition(index) },
  }))
}

/** Returns the names of the erased actors in snapshots. */
export async function erasedNamesIn(
  ...snapshots: ReadonlyArray<ReplayOrigin["snapshot"]>
): Promise<ReadonlySet<string>> {
  const names = new Set<string>()
  for (const snapshot of snapshots)
    for await (const one of snapshot ?? [])
      for (const actor of erasedActorsIn(one)) names.add(erasedNameOf(actor))
  return names
}

export function erasedNameOf({ type, key }: Pick<Erasure, "type" | "key">): string {
  return `${type} ${JSON.stringify(key)}`
}
