import { type Connection, deleteStream, listGroups, openConnection } from "@lockstep/nats"
import { checkNoneErased } from "@lockstep/operator/earlier"
import { checkUnblocked } from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { SnapshotFailed } from "@lockstep/runtime"
import { Deployment, retryWhileUnavailable } from "../deployment/deployment.ts"
import {
  archiveNameOf,
  type ArchiveRecord,
  type ArchiveSource,
  type ArchiveSummary,
  describeArchive,
  openArchiveSource,
  readArchive,
  verifyArchive,
} from "../backup/archive.ts"
import { recordBackup } from "../backup/backup.ts"
import { Progress, withProgress } from "../backup/progress.ts"
import { warnOfForgottenGroups } from "../deployment/live-groups.ts"
import { deferInterruption } from "../deployment/interruption.ts"
import { checkRoom } from "../deployment/room.ts"
import { checkNames, selectNames } from "../deployment/replica-selection.ts"
import { groupNamesOf } from "../manifest/manifest.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import type { Project } from "../project/project.ts"
import { print, printStderr } from "../subcommand.ts"
import { describeChannelRisks } from "./channel-warnings.ts"
import { withCurrentLinks } from "./links.ts"
import { describeOlderReplicas } from "./older-replicas.ts"
import { describeRunRisks } from "./open-runs.ts"
import { planRebuild } from "./rebuild.ts"
import { inspectSurvivors, retireSurvivors } from "../deployment/survivors.ts"
import { RestoreTarget } from "./target.ts"

export interface RestoreOptions {
  readonly manifest: string
  readonly file: string | undefined
  readonly groups: ReadonlyArray<string>
  readonly replace: boolean
  readonly acceptErasure: boolean
  readonly otherKeys: boolean
  readonly fromReplicas: boolean
  readonly acceptLoss: boolean
  readonly without: ReadonlyArray<string>
  readonly timeoutMs: number
  readonly dryRun: boolean
}

/** The groups to create, and their state. */
interface RestorePlan {
  readonly targets: ReadonlyArray<RestoreTarget>
  /** Must throw at its end if it has yielded damaged data. */
  readonly records: () => AsyncIterable<ArchiveRecord>
}

interface VerifiedArchive extends ArchiveSummary {
  readonly input: ArchiveSource
  /** Returns an upper estimate of the size of a group's seeds. */
  seedBytesOf(group: string): number
}

const CONNECT_TIMEOUT_MS = 10_000

/** Runs `lockstep restore`. All checks run before the first change. */
export async function restore(options: RestoreOptions): Promise<void> {
  checkFlags(options)
  const { file, timeoutMs } = options
  const project = await Deployment.readProject(options.manifest)
  const names = project.manifest.replicas.map(({ name }) => name)
  checkNames("--without", options.without, names)
  const archive = file === undefined ? undefined : await verify(await openArchiveSource(file))
  const operator = { ...operatorConnectionOptionsOf(project.manifest), name: "lockstep-restore" }
  // The servers may have been started just now.
  await using connection = await retryWhileUnavailable(Math.min(timeoutMs, CONNECT_TIMEOUT_MS), () =>
    openConnection(operator),
  )
  const existing = await retryWhileUnavailable(timeoutMs, () => listGroups(connection))
  if (archive === undefined && options.groups.length === 0) warnOfForgottenGroups(project.manifest, existing)
  await checkUnblocked(connection, "restore", { groups: groupNamesOf(project.manifest), names })
  const plan = await (archive === undefined
    ? planRebuild(connection, project, options)
    : planFromArchive(connection, project, { ...options, archive }))
  const changes = plan.targets.flatMap((target) => target.changesOf(archive?.seedBytesOf(target.name) ?? 0))
  await checkRoom(
    connection,
    ["Delete", "Seed", "Reserve"].flatMap((tag) => changes.filter(({ _tag }) => _tag === tag)),
  )
  const records = await withCurrentLinks(connection, project.manifest, plan)
  const archived = archive?.groups.map(({ group }) => group)
  for (const warning of await describeChannelRisks(connection, plan.targets, archived)) printStderr(warning)
  for (const warning of await describeRunRisks(plan.targets, plan.records)) printStderr(warning)
  for (const warning of await describeOlderReplicas(connection, plan.targets)) printStderr(warning)
  if (options.dryRun) {
    for (const { description } of plan.targets) print(description)
    return printStderr("Dry run: nothing was changed.")
  }
  await carryOutOrCleanUp(connection, { ...plan, records }, timeoutMs)
  if (archive !== undefined)
    await recordBackup(
      connection,
      plan.targets.map(({ saved }) => saved),
    )
  const split = plan.targets.some(({ isSmaller }) => isSmaller) ? ", which splits the partitions again" : ""
  printStderr(
    `Start the replicas if they are stopped, then run lockstep apply${split}. Callers must connect again.`,
  )
}

function checkFlags({ file, fromReplicas, acceptLoss, without, replace }: RestoreOptions): void {
  const next = "run lockstep restore FILE, or lockstep restore --from-replicas"
  if (fromReplicas === (file !== undefined))
    throw new Failure("usage", "a restore needs either an archive or --from-replicas.", next)
  if (fromReplicas && replace) throw new Failure("usage", "--replace applies only to an archive.", next)
  if (!fromReplicas && (acceptLoss || without.length > 0))
    throw new Failure("usage", "--accept-loss and --without apply only to --from-replicas.", next)
}

async function verify(input: ArchiveSource): Promise<VerifiedArchive> {
  const progress = new Progress(`Verified ${archiveNameOf(input)}`)
  const rowBytes = new Map<string, number>()
  const summary = await verifyArchive(input, (bytes, group) => {
    progress.add(bytes)
    rowBytes.set(group, (rowBytes.get(group) ?? 0) + bytes)
  })
  const seedBytesOf = (group: string): number =>
    [...rowBytes].reduce((left, [other, bytes]) => (other === group ? left : left - bytes), summary.bytes)
  printStderr(`${archiveNameOf(input)} is intact: ${describeArchive(summary)}`)
  return { ...summary, input, seedBytesOf }
}

async function planFromArchive(
  connection: Connection,
  project: Project,
  options: RestoreOptions & { readonly archive: VerifiedArchive },
): Promise<RestorePlan> {
  const { input, digest: source, groups } = options.archive
  const file = archiveNameOf(input)
  const names = selectNames(
    "--group",
    options.groups,
    groups.map(({ group }) => group),
  )
  const targets: Array<RestoreTarget> = []
  for (const saved of groups.filter(({ group }) => names.includes(group))) {
    const isForeign = saved.authority !== undefined && saved.authority !== connection.key?.issued?.authority
    if (isForeign && !options.otherKeys)
      throw new Failure(
        "refused",
        `${file} comes from a deployment with other keys. Nothing was changed.`,
        "check that this is the right archive. If you have replaced the keys, or want a copy here, add --other-keys",
      )
    targets.push(
      await RestoreTarget.check(connection, project, { saved, source, mayReplace: options.replace }),
    )
  }
  const open = targets.filter(({ isInUse }) => !isInUse)
  if (open.length === 0)
    throw new Failure(
      "refused",
      `${names.join(", ")} already exists on the servers, restored from this archive earlier. Nothing was changed.`,
      "to go back once more, add --replace",
    )
  async function* records(): AsyncGenerator<ArchiveRecord> {
    if ((yield* readArchive(input)).digest !== source)
      throw new Error(`${file} was replaced during the restore`)
  }
  const replaced = open.filter(
    ({ isReplacing, group }) => isReplacing && group.classes.mode.traits.decides === "votes",
  )
  if (replaced.length > 0 && !options.acceptErasure) await checkNoneErased(onlyOf(replaced, records()))
  return { targets: open, records }
}

async function carryOutOrCleanUp(
  connection: Connection,
  plan: RestorePlan,
  timeoutMs: number,
): Promise<void> {
  const { targets } = plan
  await using locks = new AsyncDisposableStack()
  for (const target of targets) locks.use(await target.begin())
  const isReplacing = targets.some((target) => target.isReplacing)
  using interruption = deferInterruption(
    isReplacing ? "The restore goes on, because the group would stay down." : "Ending the restore.",
  )
  try {
    await carryOut(connection, plan, { timeoutMs, signal: isReplacing ? undefined : interruption.signal })
  } catch (cause) {
    await Promise.allSettled(targets.map((target) => target.discardSeeds()))
    const message = `the restore is not finished: ${errorMessageOf(cause).replace(" Nothing was changed.", "")}`
    if (cause instanceof Failure && cause.kind === "refused")
      throw new Failure("unfinished", message, cause.next)
    if (cause === interruption.signal.reason)
      throw new Failure("unfinished", message, "run the same command again")
    const advice =
      cause instanceof SnapshotFailed ? "check the replicas" : "check the servers and their free space"
    throw new Failure("unfinished", message, `${advice}, then run the same command again`)
  }
}

/** Stores all seeds before it creates a log, so that no replica starts from a source that turns out damaged. */
async function carryOut(
  connection: Connection,
  { targets, records }: RestorePlan,
  { timeoutMs, signal }: { readonly timeoutMs: number; readonly signal: AbortSignal | undefined },
): Promise<void> {
  // The logs go first, because the truncation service removes the seeds of a group that is running.
  const replaced = targets.filter(({ isReplacing }) => isReplacing)
  for (const stream of replaced.flatMap(({ deleted }) => deleted)) await deleteStream(connection, stream)
  for (const { name } of replaced)
    printStderr(
      `Deleted the logs of group ${name}. If this command is killed, the group stays down until you run it again.`,
    )
  await retire(connection, replaced, timeoutMs)
  for (const target of targets) await target.purgeUnusedSeeds()
  let [target, writer]: [RestoreTarget | undefined, ReturnType<RestoreTarget["seedWriterOf"]>] = [
    undefined,
    undefined,
  ]
  for await (const record of withProgress("Stored", onlyOf(targets, records()))) {
    signal?.throwIfAborted()
    if (record._tag !== "Bucket") await writer?.end()
    if (record._tag === "Group")
      [target, writer] = [targets.find(({ name }) => name === record.group), undefined]
    else {
      if (record._tag === "Partition") writer = target?.seedWriterOf(record.partition)
      await writer?.add(record)
    }
  }
  await writer?.end()
  await retire(
    connection,
    targets.filter(({ isNew }) => isNew),
    timeoutMs,
  )
  signal?.throwIfAborted()
  for (const one of targets) {
    await one.create()
    print(one.description)
  }
}

async function retire(
  connection: Connection,
  targets: ReadonlyArray<RestoreTarget>,
  timeoutMs: number,
): Promise<void> {
  await Promise.all(
    targets.map(async ({ group: { manifest } }) =>
      retireSurvivors(connection, manifest, await inspectSurvivors(connection, manifest, 1000), timeoutMs),
    ),
  )
}

async function* onlyOf(
  targets: ReadonlyArray<RestoreTarget>,
  records: AsyncIterable<ArchiveRecord>,
): AsyncGenerator<ArchiveRecord> {
  let isWanted = false
  for await (const record of records) {
    if (record._tag === "Group") isWanted = targets.some(({ name }) => name === record.group)
    if (isWanted) yield record
  }
}
