import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  listGroups,
  parseLogIdentity,
  purposeFromMetadata,
  readStreamInfo,
  streamName,
} from "@lockstep/nats"
import { requestReplicaReports } from "@lockstep/operator/readers"
import { modeFromRules, type ReplicationMode } from "@lockstep/replication"
import { connectDynamic, isFoundByName, isNamedByProject } from "@lockstep/runtime/dynamic"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { groupNamesOf, type Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"
import { recordedGroupsOf } from "./missing-group.ts"

/** A group of the project that is on the servers, but in which the classes on this machine have no class. */
export interface UnlistedGroup {
  readonly group: string
  /** The reports of the replicas that host it. None remain once a build has removed its last class. */
  readonly replicas: Awaited<ReturnType<typeof requestReplicaReports>>["replicas"]
}

/**
 * Returns the project's groups on the servers, apart from `listed`. The classes on one machine may be older or newer
 * than those that run, so a command that covers the project must ask. Rejects with LogUnavailable.
 */
export async function findUnlistedGroups(
  connection: Connection,
  manifest: Manifest,
  listed: ReadonlyArray<string>,
): Promise<ReadonlyArray<UnlistedGroup>> {
  const names = manifest.replicas.map(({ name }) => name)
  const others = (await listGroups(connection)).filter((group) => !listed.includes(group))
  const found = others.map(async (group) =>
    (await belongsToProject(connection, manifest, group))
      ? [{ group, replicas: (await requestReplicaReports(connection, group, names)).replicas }]
      : [],
  )
  return (await Promise.all(found)).flat()
}

/** Like {@link findUnlistedGroups}, but returns only the names of the groups that a replica hosts. */
export async function findUnlistedLiveGroups(
  connection: Connection,
  manifest: Manifest,
  listed: ReadonlyArray<string>,
): Promise<ReadonlyArray<string>> {
  const unlisted = await findUnlistedGroups(connection, manifest, listed)
  return unlisted.filter(({ replicas }) => replicas.length > 0).map(({ group }) => group)
}

/** Warns of each group that has existed, and of which neither the servers nor the classes on this machine know. */
export function warnOfForgottenGroups(manifest: Manifest, existing: ReadonlyArray<string>): void {
  for (const group of recordedGroupsOf(manifest))
    if (!existing.includes(group) && !groupNamesOf(manifest).includes(group))
      printStderr(
        `Warning: this command leaves out group ${group}, which groups.json beside the keys records. The servers lack it, and no class here belongs to it.`,
      )
}

async function belongsToProject(connection: Connection, manifest: Manifest, group: string): Promise<boolean> {
  const defaultGroup = manifest.defaultGroup ?? manifest.group
  if (groupNamesOf(manifest).includes(group) || isFoundByName(group, defaultGroup)) return true
  const info = await readStreamInfo(connection, streamName(GroupName(group), Partition(0)))
  const { authority } = parseLogIdentity(info?.config.metadata)
  const createdFor = purposeFromMetadata(info?.config.metadata)
  return isNamedByProject({ createdFor, authority }, defaultGroup, connection)
}

/** Returns the mode that needs the largest quorum in each group, as far as enough replicas describe their classes. */
export async function readLiveModes(
  manifest: Manifest,
  groups: ReadonlyArray<string>,
): Promise<ReadonlyMap<string, ReplicationMode>> {
  if (groups.length === 0) return new Map()
  const options = { ...operatorConnectionOptionsOf(manifest), name: "lockstep-operator" }
  await using client = await connectDynamic({ ...options, group: manifest.group, groups })
  const modes = client.api.classes.flatMap(({ group, mode: rules }) => {
    const mode = modeFromRules(rules)
    return mode === undefined ? [] : [[group, mode] as const]
  })
  return new Map(modes.toSorted(([, a], [, b]) => a.quorum - b.quorum))
}
