import { openConnection } from "@lockstep/nats"
import { requestReplicaReports, type GroupStatusQueryOptions } from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { ReplicaId } from "@lockstep/core"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { findProjectGroups, loadProject, type Project } from "../project/project.ts"
import { printStderr } from "../subcommand.ts"
import { findUnlistedLiveGroups } from "./live-groups.ts"

/**
 * Returns the groups that `lockstep status` shows: the group `name`, or else all groups of the project. An
 * operator needs the status most when something is broken, so neither the classes nor the log are required.
 */
export async function selectGroups(
  manifest: Manifest,
  name: string | undefined,
): Promise<ReadonlyArray<Manifest>> {
  if (name !== undefined) {
    if (/^[\w-]{1,64}$/.test(name)) return [manifestOfGroup(manifest, name)]
    throw new Failure("usage", `${JSON.stringify(name)} is not a group name.`, "lockstep status")
  }
  const project = await loadProject(manifest).catch((cause: unknown) => {
    printStderr(
      `Showing only the groups that the manifest names or the replicas host, because ${errorMessageOf(cause)}`,
    )
    return undefined
  })
  const names = await findGroupNames(project?.manifest ?? manifest, project)
  return names.map((group) => manifestOfGroup(manifest, group))
}

async function findGroupNames(
  manifest: Manifest,
  project: Project | undefined,
): Promise<ReadonlyArray<string>> {
  const options = { ...operatorConnectionOptionsOf(manifest), name: "lockstep-status" }
  await using connection = await openConnection(options, undefined, "messages")
  try {
    const listed = project
      ? (await findProjectGroups(project, connection)).map((group) => group.manifest.group)
      : groupNamesOf(manifest)
    return [...listed, ...(await findUnlistedLiveGroups(connection, manifest, listed))]
  } catch {
    // the log is unreadable, so ask the replicas which of the possible groups they host
    const possible = groupNamesOf(manifest)
    const reports = await Promise.all(possible.map((group) => requestReplicaReports(connection, group, [])))
    const hosted = possible.filter((_, i) => (reports[i]?.replicas.length ?? 0) > 0)
    return hosted.length > 0 ? hosted : [manifest.group]
  }
}

/** Returns what a survey needs to know from a manifest that is narrowed to one group. */
export function statusQueryOf({
  group,
  replicas,
}: Manifest): Pick<GroupStatusQueryOptions, "group" | "expected" | "pool"> {
  const pool = replicas.map(({ name, host, zone = host }) => ({ name: ReplicaId(name), host, zone }))
  return { group, expected: pool.map(({ name }) => name), pool }
}
