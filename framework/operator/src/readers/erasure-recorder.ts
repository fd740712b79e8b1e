import { globSync, mkdtempSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, dirname, join } from "node:path"
import { GroupName } from "@lockstep/core"
import { type Connection, describeGroup } from "@lockstep/nats"
import type { Erasure, ReplicationMode } from "@lockstep/replication"
import { partitionReportIn } from "@lockstep/runtime"
import { certifyCheckpoint } from "../backup/certified-checkpoint.ts"
import { errorMessageOf, Failure } from "../text/failure.ts"
import { formatCountOf } from "../text/figures.ts"
import {
  downloadLatestSnapshot,
  erasedActorsIn,
  firstSeqOf,
  hasQuorumOfReports,
  type ReplayOrigin,
  type SurveyedPartition,
  votingPartitionsOf,
} from "./erased-actors.ts"
import { record, recordingIn } from "./recording.ts"
import { collectGroupStatus, type GroupStatusSnapshot } from "./status/survey.ts"

interface RunningGroup {
  readonly connection: Connection
  readonly group: string
  readonly mode: ReplicationMode
  /** The only partition that takes a checkpoint. */
  readonly partition?: number
  /** The time to wait for a pending checkpoint. */
  readonly timeoutMs?: number
  /** See {@link recordAll}. */
  readonly wayOut?: string
}

/** A checkpoint is `"pending"` if the work that causes it does not wait for it, and `"unknown"` if that work has failed. */
type CheckpointStage = "taken" | "pending" | "unknown"

const RECORDING_PREFIX = "lockstep-recording-"

/** Runs work that makes a group take a checkpoint. See {@link watchForErasures}. */
export async function watchingForErasures<Result>(
  group: RunningGroup,
  work: () => Promise<Result>,
  stageOf: (result: Result) => CheckpointStage = () => "taken",
): Promise<Result> {
  const endWatch = await watchForErasures(group)
  const [outcome] = await Promise.allSettled([work()])
  await endWatch?.(outcome.status === "fulfilled" ? stageOf(outcome.value) : stageAfter(outcome.reason))
  if (outcome.status === "rejected") throw outcome.reason
  return outcome.value
}

/** Only a refusal shows that work has left no request for a checkpoint in the log. */
export function stageAfter(cause: unknown): CheckpointStage {
  return cause instanceof Failure && (cause.kind === "refused" || cause.kind === "usage")
    ? "taken"
    : "unknown"
}

/**
 * Records a group whose next checkpoint may erase an actor, because that checkpoint also replaces the last one from which
 * a rescue could start. Returns a function that ends the recording. It throws a `Failure` if an actor has been erased, and
 * warns if the checkpoint may still come. In both cases, it keeps the files.
 */
export async function watchForErasures(
  { connection, group, mode, partition, timeoutMs = 120_000, wayOut }: RunningGroup,
  survey = (): Promise<GroupStatusSnapshot> => collectGroupStatus(connection, { group }),
): Promise<((stage?: CheckpointStage) => Promise<void>) | undefined> {
  if (mode.traits.decides !== "votes") return undefined
  if (((await describeGroup(connection, GroupName(group))).semantics ?? 0) >= 5) return undefined
  const before = await survey()
  const partitionsIn = (found: GroupStatusSnapshot): ReadonlyArray<SurveyedPartition> =>
    votingPartitionsOf({ connection, mode, survey: found }).filter(
      ({ log }) => log.partition === (partition ?? log.partition),
    )
  // Silent replicas may run the old version, and take the checkpoint when they return.
  if (!mayErase(mode, before) && partitionsIn(before).every(hasQuorumOfReports)) return undefined
  const recording = await recordAll(partitionsIn(before), wayOut)
  const { folder } = recording
  const failure = (what: string): Failure =>
    new Failure(
      "unfinished",
      `a checkpoint of the old version of Lockstep ${what} of group ${group}. ${folder} has the commands before it, for lockstep rescue. The operation may have taken effect.`,
      `run lockstep rescue --from ${folder} > ${basename(folder)}.jsonl now, and import that file after the upgrade (docs/reference/erased-actors.md). Then repeat the operation, unless it has finished`,
    )
  // A log without a durable checkpoint is whole, and its replicas may have no disks.
  const truncatable = partitionsIn(before).filter(
    (each) =>
      firstSeqOf(each) > 1 ||
      before.replicas.some((one) => (partitionReportIn(one, each.log.partition)?.durable ?? 0) > 0),
  )
  return async (stage) => {
    using _ = recording
    const pending = stage === "pending" ? truncatable : []
    const waits = await Promise.allSettled(pending.map((one) => certifyCheckpoint(one, timeoutMs)))
    const mayCome = stage === "unknown" || waits.some(({ status }) => status === "rejected")
    const erased = await survey()
      .then((now) => erasedSince(folder, partitionsIn(now)))
      .catch((cause: unknown) => {
        if (mayCome) return new Set() // the warning covers this, and hides no error of the work
        throw failure(`(${errorMessageOf(cause)}) may have erased actors`)
      })
    if (erased.size > 0) throw failure(`has erased ${formatCountOf(erased.size, "actor")}`)
    if (mayCome) keepRecording(folder)
    else rmSync(folder, { recursive: true })
  }
}

export function keepRecording(folder: string): void {
  process.emitWarning(
    `A checkpoint of the old version of Lockstep may still come, and erase an actor. Once the group serves calls, run lockstep rescue --from ${folder} > ${basename(folder)}.jsonl, and delete that folder if it succeeds (docs/reference/erased-actors.md).`,
    "LockstepWarning",
  )
}

/** Whether a replica of 0.2.0 or earlier may still execute a state machine. Only later versions report salvages. */
export function mayErase(
  { traits, quorum }: ReplicationMode,
  { rosters, replicas }: GroupStatusSnapshot,
): boolean {
  const hasSwitched = rosters.every(
    (_, partition) =>
      replicas.filter((one) => (partitionReportIn(one, partition)?.semantics ?? 0) >= 5).length >= quorum,
  )
  return traits.decides === "votes" && !hasSwitched && replicas.some(({ salvages }) => salvages === undefined)
}

/** Records partitions in a new temporary folder, which outlasts the recording. `wayOut` ends the advice of its refusal. */
export async function recordAll(
  partitions: ReadonlyArray<SurveyedPartition>,
  wayOut?: string,
): Promise<Disposable & { readonly folder: string }> {
  let folder: string | undefined
  const recordings: Array<Disposable> = []
  const stop = (): void => recordings.forEach((one) => one[Symbol.dispose]())
  try {
    folder = mkdtempSync(join(tmpdir(), RECORDING_PREFIX))
    for (const partition of partitions) recordings.push(await record(partition, folder))
  } catch (cause) {
    stop()
    if (folder !== undefined) rmSync(folder, { recursive: true })
    throw new Failure(
      "refused",
      `could not copy the checkpoints to ${tmpdir()}, in case the old version erases an actor: ${errorMessageOf(cause)}. Nothing was changed.`,
      `check lockstep status and the free space in TMPDIR, then run the same command again${wayOut === undefined ? "" : `. Or ${wayOut}`}`,
    )
  }
  return { folder, [Symbol.dispose]: stop }
}

/** Returns the folders in which earlier commands have left recordings of a group, oldest first. */
export function findRecordings(group: string): ReadonlyArray<string> {
  const files = globSync(`${RECORDING_PREFIX}*/${group}-*.checkpoint-1`, { cwd: tmpdir() })
    .map((file) => join(tmpdir(), file))
    .toSorted((a, b) => statSync(a).mtimeMs - statSync(b).mtimeMs)
  return [...new Set(files.map((file) => dirname(file)))]
}

/** Names the actors that are erased now, but were not when the recording in `folder` began. */
export async function erasedSince(
  folder: string,
  partitions: ReadonlyArray<SurveyedPartition>,
): Promise<ReadonlySet<string>> {
  const now = await erasedNamesIn(...partitions.map(downloadLatestSnapshot))
  const before = await erasedNamesIn(...partitions.map((one) => recordingIn(folder, one)?.snapshot))
  return new Set([...now].filter((name) => !before.has(name)))
}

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
