import { type Connection, LogUnavailable, UnknownGroup } from "@lockstep/nats"
import { compactGroupOver } from "@lockstep/operator"
import { Failure } from "@lockstep/operator/text"
import type { ReplicationMode } from "@lockstep/replication"
import { Deployment } from "../deployment/deployment.ts"
import { findUnlistedGroups, readLiveModes } from "../deployment/live-groups.ts"
import { describeMissingGroup } from "../deployment/missing-group.ts"
import { selectNames } from "../deployment/replica-selection.ts"
import { type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { print, printStderr } from "../subcommand.ts"

/** Runs `lockstep compact`. A group that cannot be compacted does not hold up the others. */
export async function compact(options: {
  readonly manifest: string
  readonly groups: ReadonlyArray<string>
  readonly timeoutMs: number
}): Promise<void> {
  const { timeoutMs } = options
  const project = await Deployment.readProject(options.manifest)
  await using all = await Deployment.openAll(project, timeoutMs)
  const { connection } = all[0] as Deployment // a project has a class
  const listed = new Map(all.map(({ manifest, classes }) => [manifest.group, classes.mode]))
  const unlisted = await findUnlistedGroups(connection, project.manifest, [...listed.keys()])
  const hosted = unlisted.flatMap(({ group, replicas }) => (replicas.length > 0 ? group : []))
  const modes = new Map([...listed, ...(await readLiveModes(project.manifest, hosted))])
  const incomplete: Array<string> = []
  for (const group of selectNames("--group", options.groups, [
    ...listed.keys(),
    ...unlisted.map((one) => one.group),
  ])) {
    const [manifest, mode] = [manifestOfGroup(project.manifest, group), modes.get(group)]
    if (mode === undefined && !hosted.includes(group) && options.groups.length === 0) {
      printStderr(
        `Warning: group ${group} keeps its data. No replica that responds hosts it, and no class here belongs to it.`,
      )
      continue
    }
    const remains = mode
      ? await remainsAfterCompacting(connection, manifest, { mode, timeoutMs })
      : ["too few of its replicas respond"]
    print(`${group}: ${remains.length === 0 ? "compacted" : "incomplete"}`)
    // Parts of these sentences come from replicas.
    for (const sentence of remains) print(`  ${sentence.replaceAll(/\p{Cc}/gu, " ")}`)
    if (remains.length > 0) incomplete.push(group)
  }
  if (incomplete.length > 0)
    throw new Failure(
      "unfinished",
      `the erasure is incomplete: data of deleted actors may remain in ${incomplete.join(", ")}.`,
      "remove the causes above, then run the same command again",
    )
}

async function remainsAfterCompacting(
  connection: Connection,
  manifest: Manifest,
  options: { readonly mode: ReplicationMode; readonly timeoutMs: number },
): Promise<ReadonlyArray<string>> {
  try {
    return (await compactGroupOver(connection, { group: manifest.group, ...options })).remains
  } catch (cause) {
    if (cause instanceof UnknownGroup) {
      const { message, next } = describeMissingGroup(manifest)
      return [message, next]
    }
    if (cause instanceof LogUnavailable) return [cause.detail]
    throw cause
  }
}
