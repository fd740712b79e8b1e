import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  originFromMetadata,
  readSeedStart,
  readStreamInfo,
  streamName,
  readPartitionCount,
} from "@lockstep/nats"
import { downloadSnapshot } from "@lockstep/operator"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import { ask, type Offer, OFFER, type SnapshotRecord } from "@lockstep/runtime"
import { isGroupRecorded, recordedPartitionsOf } from "../deployment/missing-group.ts"
import type { ArchiveRecord } from "../backup/archive.ts"
import { commonDescriptionOf, selectNames, withoutFlagsOf } from "../deployment/replica-selection.ts"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import type { Project } from "../project/project.ts"
import { print } from "../subcommand.ts"
import { chooseRemains, placedSurvivorsOf, type Remains } from "./remains.ts"
import { inspectSurvivors, retireSurvivors, runningOf } from "../deployment/survivors.ts"
import { checkRoom } from "../deployment/room.ts"
import { RestoreTarget } from "./target.ts"
import { poolOf } from "../apply/placement.ts"
import { checkUndivided } from "../backup/split-check.ts"

interface RebuildOptions {
  readonly groups: ReadonlyArray<string>
  readonly without: ReadonlyArray<string>
  readonly acceptLoss: boolean
  readonly dryRun: boolean
  readonly timeoutMs: number
}

interface RebuiltGroup {
  readonly target: RestoreTarget
  readonly partitions: ReadonlyArray<Remains>
}

const SOURCE = "replicas"
/** Long enough for a replica that a supervisor is restarting. */
const ANSWER_TIMEOUT_MS = 6000

/**
 * Plans `lockstep restore --from-replicas`, and prints what each partition keeps and loses. Throws a `Failure`
 * if something may be lost and the operator has not accepted that.
 */
export async function planRebuild(
  connection: Connection,
  project: Project,
  options: RebuildOptions,
): Promise<{
  readonly targets: ReadonlyArray<RestoreTarget>
  readonly records: () => AsyncIterable<ArchiveRecord>
}> {
  const names = selectNames("--group", options.groups, groupNamesOf(project.manifest))
  const groups = (
    await Promise.all(names.map((name) => planGroup(connection, project, name, options)))
  ).flat()
  if (groups.length === 0)
    throw new Failure(
      "refused",
      "no replica holds data of a group that the servers lack. Nothing was changed.",
      "if a log is lost, start the replicas on their disks, then run the same command again",
    )
  for (const { target, partitions } of groups)
    for (const [index, { summary }] of partitions.entries()) print(`${target.name}/${index}: ${summary}`)
  const mayLose = groups.some(({ partitions }) => partitions.some((remains) => remains.mayLose))
  if (mayLose && !options.acceptLoss && !options.dryRun)
    throw new Failure(
      "refused",
      "a rebuild may lose acknowledged calls, as listed above. No group was created.",
      "to go ahead, run the same command with --accept-loss",
    )
  async function* records(): AsyncGenerator<ArchiveRecord> {
    for (const group of groups) {
      const { saved } = group.target
      const failure = (): Failure =>
        new Failure(
          "refused",
          `the replicas' files of group ${saved.group} do not all come from ${formatCountOf(saved.partitions, "partition")}, as during a split. Its logs were not created.`,
          "set partitions to the number that the group had, or run lockstep restore FILE",
        )
      yield saved
      yield* checkUndivided(snapshotsOf(connection, group), {
        partitions: saved.partitions,
        mayBeHeld: true,
        failure,
      })
    }
  }
  return { targets: groups.map(({ target }) => target), records }
}

async function* snapshotsOf(
  connection: Connection,
  { target, partitions }: RebuiltGroup,
): AsyncGenerator<SnapshotRecord> {
  for (const [index, { held }] of partitions.entries()) {
    const log = { group: target.name, partition: Partition(index) }
    yield* downloadSnapshot({ connection, log, mode: target.group.classes.mode }, held)
  }
}

/** Returns nothing for a group that is not lost, or that has never existed. */
async function planGroup(
  connection: Connection,
  project: Project,
  name: string,
  options: RebuildOptions,
): Promise<ReadonlyArray<RebuiltGroup>> {
  const all = manifestOfGroup(project.manifest, name)
  const manifest = { ...all, replicas: all.replicas.filter((one) => !options.without.includes(one.name)) }
  const state = await stateOf(connection, manifest)
  if (state === "intact") return []
  const survivors = await inspectSurvivors(connection, manifest, ANSWER_TIMEOUT_MS)
  const described = commonDescriptionOf([...survivors.values()].filter(({ partitions }) => partitions > 0))
  if (described === undefined) {
    if (!isGroupRecorded(manifest) && options.groups.length === 0) return []
    const message = `no replica that responds holds data of group ${name}. Nothing was changed.`
    throw new Failure(
      "refused",
      message,
      "start the replicas on their disks, or select other groups with --group",
    )
  }
  const isPlaced = all.voters !== undefined
  const authority = connection.key?.issued?.authority
  const time = "the replicas' last state"
  const saved = {
    _tag: "Group",
    group: name,
    time,
    authority,
    checkpointEveryBatches: undefined,
    ...(manifest.tags && ({ tags: true } as const)), // the lost log had the setting, so the rows must confirm it
    ...described,
    // No replica of a placed group need have the files of the last partition.
    ...(isPlaced && {
      partitions: Math.max(
        recordedPartitionsOf(all) ?? all.partitions,
        ...Array.from(survivors.values(), (one) => one.partitions),
      ),
    }),
  } as const
  const target = await RestoreTarget.check(connection, project, { saved, source: SOURCE })
  const every = (summary: string): ReadonlyArray<RebuiltGroup> => [
    {
      target,
      partitions: Array.from({ length: saved.partitions }, () => ({ held: [], summary, mayLose: false })),
    },
  ]
  if (state === "rebuilt") return every("has been rebuilt already.")
  await checkRoom(connection, target.changesOf(0)) // before the replicas stop
  const running = runningOf(survivors)
  if (options.dryRun && running.length > 0)
    return every(
      `still runs on ${running.join(", ")}. A rebuild first stops it there, and then says what is lost.`,
    )
  checkNoneSilent(manifest, survivors)
  await retireSurvivors(connection, manifest, survivors, options.timeoutMs)
  const partitions: Array<Remains> = []
  for (let index = 0; index < saved.partitions; index++) {
    const offers = await requestFinalOffers(connection, manifest, { partition: index, ...options })
    const log = { group: target.name, partition: Partition(index) }
    const voters = all.replicas.map((one) => one.name)
    const access = { connection, log, mode: target.group.classes.mode }
    const pool = poolOf(target.group)
    const found = { offers, voters }
    partitions.push(await chooseRemains(access, pool ? placedSurvivorsOf(access, found, pool.voters) : found))
  }
  return [{ target, partitions }]
}

/** Returns what each replica has of a partition on its disk, once none of them can accept another write. */
async function requestFinalOffers(
  connection: Connection,
  manifest: Manifest,
  { partition, timeoutMs }: { readonly partition: number; readonly timeoutMs: number },
): Promise<ReadonlyMap<string, Offer>> {
  const asked = { replicas: manifest.replicas.map(({ name }) => name), timeoutMs }
  for (;;) {
    const offers = await ask(
      OFFER,
      { connection, group: manifest.group },
      { _tag: "Checkpoint", partition },
      asked,
    )
    checkNoneSilent(manifest, offers)
    if (runningOf(offers).length === 0) return offers
    await retireSurvivors(connection, manifest, offers, timeoutMs)
  }
}

/** `"rebuilt"` means that all logs exist, but the rebuild that created them may have been interrupted. */
async function stateOf(connection: Connection, { group }: Manifest): Promise<"intact" | "lost" | "rebuilt"> {
  const name = GroupName(group)
  const logs = await Promise.all(
    Array.from({ length: (await readPartitionCount(connection, name)) ?? 1 }, (_, index) =>
      readStreamInfo(connection, streamName(name, Partition(index))),
    ),
  )
  if (logs.includes(undefined)) return "lost"
  const isOurs = originFromMetadata(logs[0]?.config.metadata)?.source === SOURCE
  return isOurs && (await readSeedStart(connection, name)) !== undefined ? "rebuilt" : "intact"
}

function checkNoneSilent({ group, replicas }: Manifest, offers: ReadonlyMap<string, unknown>): void {
  const silent = replicas.map(({ name }) => name).filter((name) => !offers.has(name))
  if (silent.length === 0) return
  throw new Failure(
    "refused",
    `${silent.join(", ")} of group ${group} did not respond, and may hold the newest data. No group was created.`,
    `start the replicas with this version of Lockstep, or go on with ${withoutFlagsOf(silent)}`,
  )
}
