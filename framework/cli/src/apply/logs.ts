import { GroupName, ReplicaId } from "@lockstep/core"
import {
  type Connection,
  createGroup,
  describeGroup,
  GroupMismatch,
  type LogOrigin,
  UnknownGroup,
  UnsafeSetting,
  tagsObstacleOf,
} from "@lockstep/nats"
import { releaseSeeds, firstPlacementOf } from "@lockstep/operator"
import { type GroupStatusSnapshot, checkUnblocked } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { CHECKPOINT_EVERY_BATCHES, purposeOf } from "@lockstep/runtime"
import { acceptedRisksOf } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { ProjectGroup } from "../project/project.ts"
import { inspectSurvivors, retireSurvivors } from "../deployment/survivors.ts"
import type { Deployment } from "../deployment/deployment.ts"
import { findEvidenceOfGroup } from "./lost-log.ts"
import { LOST_LOG_ADVICE, recordGroup } from "../deployment/missing-group.ts"
import { reservationsOf } from "../deployment/room.ts"
import type { ApplyStep } from "./step.ts"
import { evenOutPrimaries, poolOf } from "./placement.ts"

const ENTRY_BYTES_MAX = 1024 * 1024

/**
 * Returns the step that creates the group, or undefined if the group and all its logs exist. Throws a `Failure`
 * if the group has existed, unless `startEmpty` names it.
 */
export async function planGroupCreation(
  deployment: Deployment,
  startEmpty: ReadonlyArray<string>,
): Promise<ApplyStep | undefined> {
  const { connection, manifest, names, timeoutMs } = deployment
  const { group, partitions, log } = manifest
  try {
    await describeGroup(connection, GroupName(group), safetyOf(manifest))
    return undefined
  } catch (cause) {
    if (cause instanceof UnsafeSetting) throw refusalOf(cause)
    // a log can be missing because an earlier run was interrupted
    if (!(cause instanceof UnknownGroup || cause instanceof GroupMismatch)) throw cause
  }
  const pool = poolOf(deployment)
  const voters = pool === undefined ? names.join(", ") : `${pool.voters} of ${names.length} replicas`
  const text = `create group ${group}: partitions ${partitions}${manifest.tags ? " with tags" : ""}, copies ${log.copies}, voters ${voters}`
  const streams = reservationsOf(manifest, partitions)
  if (startEmpty.includes(group)) {
    await checkUnblocked(connection, "startEmpty", { groups: [group] })
    const run = async (): Promise<void> => {
      await retireSurvivors(
        connection,
        manifest,
        await inspectSurvivors(connection, manifest, 1000),
        timeoutMs,
      )
      const origins = Array.from({ length: partitions }, () => ({ source: "nothing" }))
      await createLogs(connection, deployment, { signed: true, origins })
    }
    return { text: `${text}, without its earlier data`, streams, run }
  }
  const evidence = await findEvidenceOfGroup(deployment)
  if (evidence !== undefined)
    throw new Failure(
      "refused",
      `a log of group ${group} is missing from the NATS servers. ${evidence}, so an empty log will not be created in its place. Nothing was changed.`,
      `${LOST_LOG_ADVICE}. To give up the group's data, add --start-empty ${group}`,
    )
  return { text, streams, run: () => createLogs(connection, deployment, { signed: true }) }
}

/** Records that a group exists, removes what a restore has left on the servers, and spreads the primaries. */
export async function finishGroup(deployment: Deployment): Promise<void> {
  const { connection, manifest } = deployment
  const group = GroupName(manifest.group)
  recordGroup(manifest, (await describeGroup(connection, group)).logIds)
  await releaseSeeds(connection, group)
  await evenOutPrimaries(deployment)
}

/**
 * Plans the step that raises the logs' `copies` and `maxBytes` settings to the manifest's values. Returns an
 * empty list if the settings already match. Throws a `Failure` if the manifest lowers either setting.
 * Also plans turning tags on, where that is possible.
 */
export function planLogGrowth(
  { connection, manifest, classes }: Deployment,
  { logs, tags = false }: GroupStatusSnapshot,
): ReadonlyArray<ApplyStep> {
  const { group, log, placeOf } = manifest
  const obstacle = tagsObstacleOf({ partitions: logs.length, tags }, manifest)
  if (obstacle !== undefined)
    throw new Failure(
      "refused",
      `${placeOf("tags")}: group ${group} has tags: ${tags}, and ${obstacle}. Nothing was changed.`,
      `set tags: ${tags} for this group, or create a separate group under a new name`,
    )
  // A log that a cancelled split has left without a limit gets it back in another step.
  const limited = logs.filter(({ partition, bytesMax }) => partition === 0 || bytesMax < Infinity)
  const found = { copies: logs.map((one) => one.copiesWanted), maxBytes: limited.map((one) => one.bytesMax) }
  const growths = (["copies", "maxBytes"] as const).flatMap((name) => {
    const [least, most] = [Math.min(...found[name]), Math.max(...found[name])]
    if (most > log[name])
      throw new Failure(
        "refused",
        `${placeOf("log", name)}: the manifest sets log.${name} to ${log[name]}, but the existing log has ${most}, and this setting cannot be lowered. Nothing was changed.`,
        `set ${name}: ${most} or higher`,
      )
    return least < log[name] ? `${name} from ${least} to ${log[name]}` : []
  })
  const run = async (): Promise<void> => {
    const { replicas, authority, partitions } = await describeGroup(connection, GroupName(group))
    const existing = { manifest: { ...manifest, partitions }, classes }
    await createLogs(connection, existing, { replicas, signed: authority !== undefined })
  }
  return [
    ...(growths.length === 0
      ? []
      : [
          {
            text: `grow the log: ${growths.join(", ")}`,
            streams: reservationsOf(manifest, logs.length),
            run,
          },
        ]),
    ...(manifest.tags === tags ? [] : [{ text: "turn placement tags on", run }]),
  ]
}

/** Returns one message for each log that has fewer up-to-date copies than configured. */
export function describeStaleCopies({ logs }: GroupStatusSnapshot): ReadonlyArray<string> {
  return logs.flatMap(({ partition, copies, copiesWanted }) => {
    const { length } = copies.filter(({ isCurrent }) => isCurrent)
    return length < copiesWanted
      ? `the log of partition ${partition} has only ${length} of ${copiesWanted} copies up to date`
      : []
  })
}

/**
 * Creates the group's missing logs, and raises the copy count and size limit of the others to the manifest's
 * values. `fixed` holds the settings that cannot change after creation.
 */
export async function createLogs(
  connection: Connection,
  { manifest, classes }: ProjectGroup,
  fixed: {
    readonly signed: boolean
    /** Those of an existing group. Default: the manifest's replicas, and its placement. */
    readonly replicas?: ReadonlyArray<ReplicaId>
    readonly origins?: ReadonlyArray<LogOrigin>
    readonly checkpointEveryBatches?: number | undefined
  },
): Promise<void> {
  const { group, partitions, replicas } = manifest
  const log = { copies: manifest.log.copies, maxBytes: manifest.log.maxBytes, maxEntryBytes: ENTRY_BYTES_MAX }
  const authority = fixed.signed ? connection.key?.issued?.authority : undefined
  if (fixed.signed && authority === undefined)
    throw new TypeError("a signed group needs the operator's key from lockstep keys")
  const pool = fixed.replicas === undefined ? poolOf({ manifest, classes }) : undefined
  const differences: Array<string> = []
  const { logIds } = await createGroup(connection, {
    ...safetyOf(manifest),
    group: GroupName(group),
    replicas: fixed.replicas ?? replicas.map(({ name }) => ReplicaId(name)),
    partitions,
    tags: manifest.tags,
    checkpointEveryBatches: fixed.checkpointEveryBatches ?? CHECKPOINT_EVERY_BATCHES,
    log,
    authority,
    createdFor: purposeOf(classes.actors, manifest.defaultGroup ?? group),
    placement: pool && firstPlacementOf(pool, partitions),
    origins: fixed.origins,
    adjustment: { how: "grow", wanted: log, onDifference: (detail) => void differences.push(detail) },
  })
  recordGroup(manifest, logIds)
  if (differences.length > 0) throw new Error(differences.join("; "))
}

/**
 * Throws a `Failure` if a replica that restarts would refuse the servers' version. Other problems, such as a
 * group that does not exist yet, are left to the caller's next steps.
 */
export async function checkServersSupported({ connection, manifest }: Deployment): Promise<void> {
  await describeGroup(connection, GroupName(manifest.group), safetyOf(manifest)).catch((cause: unknown) => {
    if (cause instanceof UnsafeSetting && cause.setting === "version") throw refusalOf(cause)
  })
}

function refusalOf({ message }: UnsafeSetting): Failure {
  return new Failure("refused", `${message} Nothing was changed.`, "lockstep doctor")
}

/**
 * A log may have one copy until `apply` grows it. Validation has already rejected a manifest with fewer copies
 * than a class needs.
 */
function safetyOf(manifest: Manifest): NonNullable<Parameters<typeof describeGroup>[2]> {
  return { environment: "production", accept: ["single-copy-log", ...acceptedRisksOf(manifest)] }
}
