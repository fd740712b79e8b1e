import { GroupName } from "@lockstep/core"
import { type Connection, openConnection, writeBackupTime } from "@lockstep/nats"
import { warningOfErased } from "@lockstep/operator/earlier"
import { errorMessageOf } from "@lockstep/operator/text"
import { SnapshotFailed } from "@lockstep/runtime"
import { announceDeployment } from "../deployment/address.ts"
import { retryWhileUnavailable } from "../deployment/deployment.ts"
import { checkNames } from "../deployment/replica-selection.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { readManifest } from "../manifest/read.ts"
import { loadProject } from "../project/project.ts"
import { printStderr } from "../subcommand.ts"
import type { ArchivedGroup, ArchiveRecord } from "./archive.ts"
import { ChannelPause } from "./channel-pause.ts"
import { type DestinationOptions, openDestination } from "./destination.ts"
import { copyFailure, findGroupsToCopy } from "./groups.ts"
import { type GroupAccess, readLiveGroup } from "./live-group.ts"
import { withProgress } from "./progress.ts"

/** Time allowed for servers that were just started to begin accepting connections. */
const CONNECT_TIMEOUT_MS = 10_000

/** Runs `lockstep backup`. */
export async function backUp(
  options: DestinationOptions & { readonly manifest: string; readonly without: ReadonlyArray<string> },
): Promise<void> {
  const { without, timeoutMs } = options
  announceDeployment(options.manifest)
  const manifest = readManifest(options.manifest)
  checkNames(
    "--without",
    without,
    manifest.replicas.map(({ name }) => name),
  )
  const destination = await openDestination(manifest.group, options)
  const project = await loadProject(manifest)
  await using connection = await retryWhileUnavailable(Math.min(timeoutMs, CONNECT_TIMEOUT_MS), () =>
    openConnection({ ...operatorConnectionOptionsOf(manifest), name: "lockstep-operator" }),
  )
  const groups = await findGroupsToCopy(connection, project, options)
  const pause = new ChannelPause(groups)
  try {
    await destination.write(withProgress("Copied", recordsOf(groups, pause, without)))
  } finally {
    await pause.end()
  }
  await recordBackup(connection, (await destination.finish()).groups)
}

async function* recordsOf(
  groups: ReadonlyArray<GroupAccess>,
  pause: ChannelPause,
  without: ReadonlyArray<string>,
): AsyncGenerator<ArchiveRecord> {
  await pause.begin()
  for (const access of groups)
    try {
      for await (const record of warningOfErased(readLiveGroup(access, without), access, printStderr))
        yield record._tag === "Group" && pause.messagingGroups.has(record.group)
          ? { ...record, messaging: true }
          : record
    } catch (cause) {
      throw cause instanceof SnapshotFailed ? copyFailure(access.group, cause.message) : cause
    }
  await pause.verify()
}

/** Notes on the servers that these groups have a good backup. The archive is good without that, so it only warns. */
export async function recordBackup(
  connection: Connection,
  groups: ReadonlyArray<ArchivedGroup>,
): Promise<void> {
  await Promise.all(
    groups.map(({ group, time }) =>
      writeBackupTime(connection, GroupName(group), Date.parse(time)).catch((cause: unknown) =>
        printStderr(
          `Warning: lockstep doctor and the alerts do not know of this backup of group ${group}: ${errorMessageOf(cause)}`,
        ),
      ),
    ),
  )
}
