import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  GroupMismatch,
  isPermitted,
  streamName,
  UnknownGroup,
  UnsafeSetting,
  readPartitionCount,
  readGroupLogs,
} from "@lockstep/nats"
import { findLaggingServers } from "@lockstep/operator"
import { readLimits } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { acceptedRisksOf, managesServers } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"

/** The logs that a restore deletes, the first one first, and the settings of those that it creates. */
interface Replacement {
  readonly deleted: ReadonlyArray<string>
  readonly log: Manifest["log"]
}

/** Plans the deletion of a group's logs. Changes nothing. Throws a `Failure`. */
export async function planReplacement(connection: Connection, manifest: Manifest): Promise<Replacement> {
  await checkReplaceable(connection, manifest)
  const { group, partitions, log } = manifest
  const logs = await readGroupLogs(connection, GroupName(group))
  const deleted: Array<string> = []
  // The permissions may no longer cover the logs of a cancelled split.
  for (const [index, { config }] of logs)
    if (index < partitions || (await isPermitted(connection, "DELETE", config.name)))
      deleted.push(config.name)
  const { servers, limits } = await readLimits(connection)
  if (servers.length > 0 && (limits !== undefined || managesServers(manifest))) return { deleted, log }
  const { max_bytes: bytes = 0, num_replicas: count } = [...logs.values()][0]?.config ?? {}
  const copies = ([1, 3, 5] as const).find((one) => one === count && one < log.copies) ?? log.copies
  printStderr(
    `Warning: the operator may not read the servers' storage limits (see lockstep permissions). Check that they have room for the archive. The new logs of group ${group} are no larger than the present ones, until lockstep apply grows them.`,
  )
  return {
    deleted,
    log: { ...log, copies, maxBytes: bytes > 0 ? Math.min(bytes, log.maxBytes) : log.maxBytes },
  }
}

/** Throws a `Failure` if the servers could not create the group's logs again, once they are deleted. */
async function checkReplaceable(connection: Connection, manifest: Manifest): Promise<void> {
  const group = GroupName(manifest.group)
  const accept = ["single-copy-log", ...acceptedRisksOf(manifest)] as const
  await describeGroup(connection, group, { environment: "production", accept }).catch((cause: unknown) => {
    if (cause instanceof UnsafeSetting) throw refusal(cause.message, "lockstep doctor")
    // An interrupted restore has left some of the logs.
    if (!(cause instanceof UnknownGroup || cause instanceof GroupMismatch)) throw cause
  })
  const partitions = (await readPartitionCount(connection, group)) ?? 0
  if (partitions > manifest.partitions)
    throw refusal(
      `group ${group} has ${partitions} partitions on the servers, but the manifest gives it ${manifest.partitions}, so some of its logs would remain.`,
      `check that this is the right archive. To restore one from before a split, keep partitions: ${partitions} in the manifest`,
    )
  const down = await findLaggingServers(connection, streamName(group, Partition(0)))
  if (manifest.log.servers.length - down.length < manifest.log.copies && down.length > 0)
    throw refusal(
      `the new logs of group ${group} need ${manifest.log.copies} servers, but these are down or behind: ${down.join(", ")}.`,
      "bring the servers back, then run the same command again",
    )
}

export function refusal(message: string, next: string): Failure {
  return new Failure("refused", `${message} Nothing was changed.`, next)
}
