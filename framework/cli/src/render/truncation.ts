import { addAbortListener } from "node:events"
import { setTimeout as sleep } from "node:timers/promises"
import { GroupName } from "@lockstep/core"
import { type Connection, LogUnavailable, openConnection, UnknownGroup } from "@lockstep/nats"
import {
  moveSlowLeaders,
  recordRunningClasses,
  releaseSeeds,
  truncateLogsIfHalfFull,
} from "@lockstep/operator"
import { requestReplicaReports } from "@lockstep/operator/readers"
import { errorMessageOf } from "@lockstep/operator/text"
import type { ReplicationMode } from "@lockstep/replication"
import { findUnlistedLiveGroups, readLiveModes } from "../deployment/live-groups.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { findProjectGroups, loadProject, type Project } from "../project/project.ts"
import { print, printStderr } from "../subcommand.ts"

const INTERVAL_MS = 5000
const ANSWER_TIMEOUT_MS = 500

/**
 * Truncates the logs of all the project's groups periodically until `signal` aborts. This loop runs in a
 * separate process that connects with the operator's key. Replicas do not truncate logs themselves, because the
 * required purge permission would let a faulty replica destroy a log. It also moves slow leaders, for the same
 * reason.
 */
export async function runTruncationLoop(manifest: Manifest, signal: AbortSignal): Promise<void> {
  operatorConnectionOptionsOf(manifest) // a missing key ends the process
  const project = await loadProject(manifest)
  const leaders = watchLeaders(project.manifest, signal)
  while (!signal.aborted) {
    await truncateProject(project).catch((cause: unknown) =>
      printStderr(`Log truncation failed, retrying: ${errorMessageOf(cause)}`),
    )
    await sleep(INTERVAL_MS, undefined, { signal }).catch(() => undefined)
  }
  await leaders
}

/** Runs beside truncation, which takes minutes for a large log, and which reports a failed login. */
async function watchLeaders(manifest: Manifest, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    try {
      await using connection = await openConnection({
        ...operatorConnectionOptionsOf(manifest),
        name: "lockstep-leaders",
      })
      using _ = addAbortListener(signal, () => void connection.close())
      await moveSlowLeaders(connection, groupNamesOf(manifest), printStderr)
    } catch (cause) {
      if (!(cause instanceof LogUnavailable))
        printStderr(`Watching the logs' leaders failed, retrying: ${errorMessageOf(cause)}`)
    }
    await sleep(INTERVAL_MS, undefined, { signal }).catch(() => undefined)
  }
}

/** Connects anew, so that a rotated key is read from its file. One group's failure does not stop the others. */
async function truncateProject(project: Project): Promise<void> {
  await using connection = await openConnection({
    ...operatorConnectionOptionsOf(project.manifest),
    name: "lockstep-truncate",
  })
  const truncate = (group: string, mode: ReplicationMode): Promise<void> =>
    truncateGroup(connection, manifestOfGroup(project.manifest, group), mode).catch((cause: unknown) => {
      const reason = cause instanceof UnknownGroup ? "the group is not on the servers" : errorMessageOf(cause)
      printStderr(`Log truncation failed, retrying: group ${group}: ${reason}`)
    })
  const listed = await findProjectGroups(project, connection)
  for (const { manifest, classes } of listed) await truncate(manifest.group, classes.mode)
  // The replicas may run newer classes than this process.
  const unlisted = await findUnlistedLiveGroups(
    connection,
    project.manifest,
    listed.map(({ manifest }) => manifest.group),
  )
  for (const [group, mode] of await readLiveModes(project.manifest, unlisted)) await truncate(group, mode)
}

async function truncateGroup(
  connection: Connection,
  manifest: Manifest,
  mode: ReplicationMode,
): Promise<void> {
  const { group } = manifest
  // This process may run a build that the group has refused. A minority of replicas cannot stop truncation.
  const names = manifest.replicas.map(({ name }) => name)
  const { replicas } = await requestReplicaReports(connection, group, names, ANSWER_TIMEOUT_MS)
  const stricter = replicas.filter((one) => one.mode.quorum > mode.quorum)
  if (2 * stricter.length > replicas.length)
    throw new Error("the replicas' classes need a larger quorum than the classes of this process")
  const logs = await truncateLogsIfHalfFull({
    ...operatorConnectionOptionsOf(manifest),
    group,
    mode,
  })
  if (logs.length > 0)
    print(
      JSON.stringify(
        logs.map(({ partition, firstSeq, lastSeq }) => ({ partition, firstSeq, lastSeq, group })),
      ),
    )
  for (const { partition, obstacle } of logs)
    if (obstacle !== undefined) printStderr(`The log of ${group}/${partition} is not truncated: ${obstacle}`)
  await releaseSeeds(connection, GroupName(group))
  await recordRunningClasses(connection, { group, quorum: mode.quorum }, replicas)
}
