import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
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
}

/** A checkpoint is `"pending"` if the work that causes it does not wait for it. */
type CheckpointStage = "taken" | "pending"

const CHECKPOINT_TIMEOUT_MS = 120_000

/** Runs work that makes a group take a checkpoint. See {@link watchForErasures}. */
export async function watchingForErasures<Result>(
  group: RunningGroup,
  work: () => Promise<Result>,
  stage: CheckpointStage = "taken",
): Promise<Result> {
  const endWatch = await watchForErasures(group)
  const [outcome] = await Promise.allSettled([work()])
  await endWatch?.(outcome.status === "fulfilled" ? stage : "taken")
  if (outcome.status === "rejected") throw outcome.reason
  return outcome.value
}

/**
 * Records a group whose next checkpoint may erase an actor, because that checkpoint also replaces the last one from which
 * a rescue could start. Returns a function that ends the recording. It throws a `Failure`, and keeps the files, if an
 * actor has been erased.
 */
export async function watchForErasures(
  { connection, group, mode }: RunningGroup,
  survey = (): Promise<GroupStatusSnapshot> => collectGroupStatus(connection, { group }),
): Promise<((stage?: CheckpointStage) => Promise<void>) | undefined> {
  if (mode.traits.decides !== "votes") return undefined
  if (((await describeGroup(connection, GroupName(group))).semantics ?? 0) >= 5) return undefined
  const before = await survey()
  if (!mayErase(mode, before)) return undefined
  const partitions = votingPartitionsOf({ connection, mode, survey: before })
  const recording = await recordAll(
    partitions,
    "check lockstep status and the free space in TMPDIR, then run the same command again",
  )
  const failure = (what: string): Failure =>
    new Failure(
      "unfinished",
      `a checkpoint of the old version of Lockstep ${what} of group ${group}. ${recording.folder} has the commands before it. The operation may have taken effect.`,
      `run lockstep rescue --from ${recording.folder} > ${basename(recording.folder)}.jsonl now, and import that file after the upgrade (docs/operating/erased-actors.md). Then run the same command again`,
    )
  // A log without a durable checkpoint is whole, and its replicas may have no disks.
  const truncatable = partitions.filter(({ log }) =>
    before.replicas.some((one) => (partitionReportIn(one, log.partition)?.durable ?? 0) > 0),
  )
  return async (stage) => {
    using _ = recording
    const pending = stage === "pending" ? truncatable : []
    const erased = await Promise.all(pending.map((one) => certifyCheckpoint(one, CHECKPOINT_TIMEOUT_MS)))
      .then(survey)
      .then((now) => erasedSince(recording.folder, votingPartitionsOf({ connection, mode, survey: now })))
      .catch((cause: unknown) => Promise.reject(failure(`(${errorMessageOf(cause)}) may have erased actors`)))
    if (erased.size > 0) throw failure(`has erased ${formatCountOf(erased.size, "actor")}`)
    rmSync(recording.folder, { recursive: true })
  }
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

/** Records partitions in a new temporary folder, which outlasts the recording. `remedy` is for the refusal. */
export async function recordAll(
  partitions: ReadonlyArray<SurveyedPartition>,
  remedy: string,
): Promise<Disposable & { readonly folder: string }> {
  let folder: string | undefined
  const recordings: Array<Disposable> = []
  const stop = (): void => recordings.forEach((one) => one[Symbol.dispose]())
  try {
    folder = mkdtempSync(join(tmpdir(), "lockstep-recording-"))
    for (const partition of partitions) recordings.push(await record(partition, folder))
  } catch (cause) {
    stop()
    if (folder !== undefined) rmSync(folder, { recursive: true })
    throw new Failure(
      "refused",
      `could not copy the checkpoints to ${tmpdir()}, in case the old version erases an actor: ${errorMessageOf(cause)}. Nothing was changed.`,
      remedy,
    )
  }
  return { folder, [Symbol.dispose]: stop }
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
