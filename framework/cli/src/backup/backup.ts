import { statSync } from "node:fs"
import { UnknownGroup } from "@lockstep/nats"
import { Failure, formatBytes } from "@lockstep/operator/text"
import { SnapshotFailed } from "@lockstep/runtime"
import { Deployment } from "../deployment/deployment.ts"
import { describeMissingGroup } from "../deployment/missing-group.ts"
import { print } from "../subcommand.ts"
import { type ArchiveRecord, looksLikeArchive, verifyArchive, writeArchive } from "./archive.ts"
import { ChannelPause } from "./channel-pause.ts"
import { readLiveGroup } from "./live-group.ts"
import { withProgress } from "./progress.ts"
import { checkNames, selectNames } from "../deployment/replica-selection.ts"

/** Runs `lockstep backup`. */
export async function backUp(options: {
  readonly manifest: string
  readonly file: string
  readonly groups: ReadonlyArray<string>
  readonly without: ReadonlyArray<string>
  readonly timeoutMs: number
}): Promise<void> {
  const { file, without } = options
  await checkReplaceable(file)
  const project = await Deployment.readProject(options.manifest)
  checkNames(
    "--without",
    without,
    project.manifest.replicas.map(({ name }) => name),
  )
  await using all = await Deployment.openAll(project, options.timeoutMs)
  const names = selectNames(
    "--group",
    options.groups,
    all.map(({ manifest }) => manifest.group),
  )
  const selected = all.filter(({ manifest }) => names.includes(manifest.group))
  const pause = new ChannelPause(selected)
  try {
    await writeArchive(file, withProgress("Copied", recordsOf(selected, pause, without)))
  } finally {
    await pause.end()
  }
  const { bytes, digest } = await verifyArchive(file)
  print(`${file}: ${names.join(", ")}; ${formatBytes(bytes)}; digest ${digest}`)
  if (pause.mayRemain)
    throw new Failure(
      "unfinished",
      "the backup is complete, but channels may still be paused.",
      "lockstep channels resume",
    )
}

/** Only an earlier backup or an empty file is replaced, so that a slip of the hand destroys nothing else. */
async function checkReplaceable(file: string): Promise<void> {
  const found = statSync(file, { throwIfNoEntry: false })
  if (found === undefined || (found.isFile() && (found.size === 0 || (await looksLikeArchive(file))))) return
  throw new Failure(
    "refused",
    `${file} exists and is not a Lockstep backup. Nothing was written.`,
    "name a new file",
  )
}

async function* recordsOf(
  groups: ReadonlyArray<Deployment>,
  pause: ChannelPause,
  without: ReadonlyArray<string>,
): AsyncGenerator<ArchiveRecord> {
  await pause.begin()
  for (const deployment of groups)
    try {
      for await (const record of readLiveGroup(deployment, without))
        yield record._tag === "Group" && pause.messagingGroups.has(record.group)
          ? { ...record, messaging: true }
          : record
    } catch (cause) {
      if (cause instanceof UnknownGroup) {
        const { message, next } = describeMissingGroup(deployment.manifest)
        throw new Failure("refused", `${message} Nothing was written.`, next)
      }
      if (!(cause instanceof SnapshotFailed)) throw cause
      const message = `group ${deployment.manifest.group} cannot be backed up: ${cause.message}. Nothing was written.`
      throw new Failure("failed", message, "check lockstep status, then run the same command again")
    }
  await pause.verify()
}
